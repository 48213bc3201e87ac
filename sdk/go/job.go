package quorate

// The public API of periodic jobs. The job's znode holds its record, and the child "lock" is an ordinary lock.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-zookeeper/zk"
)

const (
	retryDelay = 30 * time.Second
	// pollMax limits the sleep of an idle loop, because the wall clock may be adjusted.
	pollMax = time.Minute
)

// A JobRun describes one attempt at a period.
type JobRun struct {
	// Period is a name such as 2026-12-22 or 2026-12-22T14:05:00Z. It may be an earlier period that is unfinished.
	Period string
	// Attempt starts at 1, and increases after a failure or a crash.
	Attempt int
	// Token is the fencing token, which increases with every run.
	Token int64
	_     struct{}
}

// JobWork does the work of one period. It must return soon after ctx is done. A result of nil marks the period as done, so
// work that stops early must return an error. After a crash the period runs again, so the work must be safe to repeat.
type JobWork func(ctx context.Context, run JobRun) error

// A PeriodicJob runs work once per period, on one of the processes that ask for it. Goroutines can share it.
// Quorate's other libraries and `quorate lock --every` can run the same job.
type PeriodicJob struct {
	path string
	lock *target
}

// NewPeriodicJob returns the job at path, which is created when it is first used. It takes WithOffset, WithRetryAfter
// and the options of a lock.
func NewPeriodicJob(conn *zk.Conn, path string, options ...Option) *PeriodicJob {
	lock := newTarget(conn, path, recipeLock, options)
	lock.path += "/lock"
	return &PeriodicJob{path, lock}
}

// RunOnce makes one attempt at the current period, unless that is done or a later one has begun. Call it on every host
// from a scheduler. It waits while another host runs, and so retries a run that fails or crashes there.
//
// Periods are counted from 1970 in UTC, and the interval must be whole seconds. RunOnce returns true if it has called the
// work, with the work's error. After waiting for one interval, it returns ErrNotAcquired or ErrUnavailable as TryRun does.
// A record that is more than one interval in the future is ErrIncompatiblePath.
func (j *PeriodicJob) RunOnce(ctx context.Context, interval time.Duration, work JobWork) (ran bool, err error) {
	if err := checkInterval(interval, j.lock.offset); err != nil {
		return false, err
	}
	called := time.Now()
	return j.once(ctx, interval, work, func(last jobRecord) (period, error) {
		// Skewed clocks explain the next period, but not a later one.
		following, err := periodAt(time.Now().Add(interval), interval, j.lock.offset, last.Zone)
		if err == nil && last.hasRun() && comparePeriods(last.Period, following.name) > 0 {
			return period{}, fmt.Errorf("%w: %s has begun the future period %s of %s: check the clocks and whether the interval has changed, and reset the job with `quorate set %s ''`",
				ErrIncompatiblePath, last.Identity, last.Period, j.path, shellWord(j.path))
		}
		return periodAt(called, interval, j.lock.offset, last.Zone)
	})
}

// RunOnceFor is like RunOnce, for a period of your own calendar, and waits until ctx is done. Names are ordered as text,
// with embedded numbers by value, such as 2026-12 or 2026-W52. A period before the latest one counts as done.
func (j *PeriodicJob) RunOnceFor(ctx context.Context, name string, work JobWork) (ran bool, err error) {
	if name == "" {
		return false, errors.New("the period's name is empty: use a name such as 2026-12-22")
	}
	return j.once(ctx, noLimit, work, func(jobRecord) (period, error) { return period{name: name}, nil })
}

func (j *PeriodicJob) once(ctx context.Context, limit time.Duration, work JobWork, due func(jobRecord) (period, error)) (bool, error) {
	a := attempt{PeriodicJob: j, work: work, choose: func(last jobRecord) (period, bool, error) {
		p, err := due(last)
		return p, !last.covers(p.name), err
	}}
	err := a.run(ctx, limit)
	return a.hasStarted, err
}

// Run makes sure that work runs for each interval, here or in another process, until ctx is done. It then returns nil.
//
// A new job starts immediately, and of several missed periods only the latest runs. An unfinished period comes first: a
// failure is logged and retried (see WithRetryAfter), and after 10 attempts the period is given up once a later one is due.
// Run waits through an outage. It returns only errors that a retry cannot cure, such as ErrIncompatiblePath.
func (j *PeriodicJob) Run(ctx context.Context, interval time.Duration, work JobWork) error {
	if err := cmp.Or(j.lock.err, checkInterval(interval, j.lock.offset)); err != nil {
		return err
	}
	for ctx.Err() == nil {
		var due period
		var latest string
		var chosenAt time.Time
		a := attempt{PeriodicJob: j, work: work, isLoop: true, choose: func(last jobRecord) (_ period, _ bool, err error) {
			latest, chosenAt = last.Period, time.Now()
			due, err = periodAt(chosenAt, interval, j.lock.offset, last.Zone)
			p, hasWork := last.next(due)
			return p, hasWork, err
		}}
		switch err := a.run(ctx, noLimit); {
		case ctx.Err() != nil:
		case !a.hasStarted && err != nil, a.isRejected:
			return err
		case err != nil:
			j.lock.log().Warn("the job's run has not succeeded", "path", j.path, "period", a.record.Period, "attempt", a.record.Attempt, "error", err)
		case !a.hasStarted:
			if comparePeriods(due.name, latest) < 0 {
				j.lock.log().Warn("the job's last run was for a period in the future: check the clocks and whether the interval has changed", "path", j.path, "period", latest)
			}
			j.lock.session.await(ctx.Done(), min(time.Until(chosenAt.Add(due.left)), pollMax))
		}
	}
	return nil
}

// Status returns the latest run, or nil if the job has never run. It tries for at most one session timeout.
func (j *PeriodicJob) Status(ctx context.Context) (*JobStatus, error) {
	last, err := query(ctx, j.lock, func() (jobRecord, error) {
		if _, err := j.lock.session.conn.Sync(j.path); err != nil {
			return jobRecord{}, err
		}
		return j.read()
	})
	if err != nil && err != zk.ErrNoNode {
		return nil, fmt.Errorf("cannot read the job %s: %w", j.path, err)
	}
	if !last.hasRun() {
		return nil, nil
	}
	return &last.JobStatus, nil
}

func (j *PeriodicJob) read() (jobRecord, error) {
	data, stat, err := j.lock.session.conn.Get(j.path)
	if err != nil {
		return jobRecord{}, err
	}
	return parseJob(j.path, data, stat.Version)
}
