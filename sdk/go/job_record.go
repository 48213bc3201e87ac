package quorate

// The record of a periodic job, which all of Quorate's libraries share, and the decisions that follow from it. No I/O and no clock.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

const (
	recipeJob = "periodic-job"
	// attemptsMax is how often a loop tries a period before it gives that up for a later one.
	attemptsMax   = 10
	errorRunesMax = 1000
	jobTimeLayout = "2006-01-02T15:04:05.000Z"
)

// JobState is the state of a job's latest run.
type JobState string

// The states of a run. Any but JobDone lets the period run again.
const (
	// JobRunning means that the run is in progress, or that its process has died.
	JobRunning JobState = "running"
	// JobStopped means that the work returned an error after a stop signal.
	JobStopped JobState = "stopped"
	JobFailed  JobState = "failed"
	JobDone    JobState = "done"
)

// JobStatus describes a job's latest run.
type JobStatus struct {
	Period string   `json:"period"`
	State  JobState `json:"state"`
	// Attempt counts the runs of this period, except those that were stopped.
	Attempt  int       `json:"attempt"`
	Identity string    `json:"identity"`
	Token    int64     `json:"token"`
	Began    time.Time `json:"began"`
	// Seconds is the duration of a run that has ended.
	Seconds float64 `json:"seconds"`
	// Error is that of the period's latest failure, until the period is done.
	Error string `json:"error"`
	// LastDone is the latest period that is done, or nil.
	LastDone *PeriodDone `json:"lastDone"`
	// Zone is the time zone in which days are counted, if `quorate lock --every` has started the job.
	Zone string `json:"zone"`
	_    struct{}
}

// PeriodDone describes a period that is done.
type PeriodDone struct {
	Period   string    `json:"period"`
	Identity string    `json:"identity"`
	At       time.Time `json:"at"`
	_        struct{}
}

// A jobRecord has a zero status if the job has never run.
type jobRecord struct {
	*record
	JobStatus
	// utcName is the stored period, if the record also has a local one.
	utcName string
}

// parseJob rejects what it cannot read, because that may say that a period is done.
func parseJob(path string, data []byte, version int32) (jobRecord, error) {
	r := jobRecord{record: &record{recipe: recipeJob, version: version}}
	if len(data) == 0 {
		return r, nil
	}
	if json.Unmarshal(data, &r.fields) != nil || r.fields["recipe"] == nil {
		return r, incompatible(path, "holds data that is not a job's record")
	}
	if found := field[string](r.record, "recipe"); found != recipeJob {
		return r, incompatible(path, "is used by the recipe "+found+", not "+recipeJob)
	}
	if r.fields["period"] == nil {
		return r, nil
	}
	if json.Unmarshal(data, &r.JobStatus) != nil || !slices.Contains([]JobState{JobRunning, JobStopped, JobFailed, JobDone}, r.State) {
		return r, fmt.Errorf("%w: the job record in %s is damaged, or from a newer release: to reset the job, run `quorate set %s ''`",
			ErrIncompatiblePath, path, shellWord(path))
	}
	if local := field[string](r.record, "localPeriod"); local != "" {
		r.Period, r.utcName = local, r.Period
	}
	return r, nil
}

func (r jobRecord) hasRun() bool { return r.State != "" }

// covers returns true if a period must not run any more, because it is done or a later one has begun.
func (r jobRecord) covers(name string) bool {
	order := comparePeriods(name, r.Period)
	return r.hasRun() && (order < 0 || order == 0 && r.State == JobDone)
}

// next returns the period that a loop runs now. An unfinished one comes first, until its attempts are used up.
func (r jobRecord) next(due period) (_ period, hasWork bool) {
	isNewer := !r.hasRun() || comparePeriods(due.name, r.Period) > 0
	if r.hasRun() && r.State != JobDone && (r.Attempt < attemptsMax || !isNewer) {
		return period{name: r.Period, utcName: r.utcName}, true
	}
	return due, isNewer
}

// retryIn returns what is left of the delay after a failure, which no skew of the clocks extends.
func (r jobRecord) retryIn(delay time.Duration, at time.Time) time.Duration {
	if r.State != JobFailed {
		return 0
	}
	ended := r.Began.Add(time.Duration(r.Seconds * float64(time.Second)))
	return max(0, delay-max(0, at.Sub(ended)))
}

// begun returns the record of a new run. Another attempt at the same period keeps its error and its progress.
func (r jobRecord) begun(p period, identity string, token int64, at time.Time) jobRecord {
	changes := map[string]any{
		"period": cmp.Or(p.utcName, p.name), "localPeriod": nil, "state": JobRunning, "identity": identity, "token": token,
		"began": at.UTC().Format(jobTimeLayout), "seconds": nil,
	}
	if p.utcName != "" {
		changes["localPeriod"] = p.name
	}
	if !r.hasRun() || comparePeriods(p.name, r.Period) != 0 {
		r.Attempt, changes["error"], changes["progress"] = 0, nil, nil
	}
	changes["attempt"] = r.Attempt + 1
	status := JobStatus{Period: p.name, State: JobRunning, Attempt: r.Attempt + 1, Identity: identity, Token: token, Began: at}
	return jobRecord{r.with(changes), status, p.utcName}
}

// ended returns the record of a run that has begun and ended. An error after a stop signal is not a failure.
func (r jobRecord) ended(err error, wasStopped bool, took time.Duration) *record {
	changes := map[string]any{"seconds": float64(took.Round(time.Millisecond).Milliseconds()) / 1000}
	switch {
	case err == nil:
		changes["state"], changes["error"], changes["progress"] = JobDone, nil, nil
		changes["lastDone"] = map[string]string{"period": r.Period, "identity": r.Identity, "at": r.Began.Add(took).UTC().Format(jobTimeLayout)}
	case wasStopped:
		changes["state"], changes["attempt"] = JobStopped, r.Attempt-1
	default:
		message := []rune(err.Error())
		changes["state"], changes["error"] = JobFailed, string(message[:min(len(message), errorRunesMax)])
	}
	return r.with(changes)
}
