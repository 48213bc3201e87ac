package quorate

// The status of a job's latest run.

import (
	"context"
	"fmt"
	"time"

	"quorate/sdk/go/internal/rules"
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
	// Zone is the time zone in which days and months are counted. It is empty if release 0.6 has created the job in UTC.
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

// Status returns the run of the latest period that has begun, or nil if the job has never run. It tries for at most one
// session timeout.
func (j *PeriodicJob) Status(ctx context.Context) (*JobStatus, error) {
	last, err := query(ctx, j.lock, func() (*rules.Latest, error) {
		store := jobStore{job: j, conn: j.lock.session.conn}
		if _, err := store.conn.Sync(j.path); err != nil {
			return nil, err
		}
		err := store.readLatest()
		return store.Latest, err
	})
	if err != nil {
		return nil, fmt.Errorf("cannot read the job %s: %w", j.path, err)
	} else if last == nil {
		return nil, nil
	}
	status := &JobStatus{
		Period: last.Period, State: JobState(last.State), Attempt: int(last.Attempt), Identity: last.Identity,
		Token: last.Token, Began: last.Began.Time(), Error: last.Error, Zone: last.Zone,
	}
	if last.Seconds != nil {
		status.Seconds = *last.Seconds
	}
	if done := last.LastDone; done != nil {
		status.LastDone = &PeriodDone{Period: done.Period, Identity: done.Identity, At: done.At.Time()}
	}
	return status, nil
}
