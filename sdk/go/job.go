package quorate

// The public API of periodic jobs. The job's znode holds its latest run, the child "periods" its history, and the child
// "lock" is an ordinary lock.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/internal/rules"
)

const (
	retryDelay   = 30 * time.Second
	nameRunesMax = 256
)

var (
	// ErrUnknownPeriod means that the job's record cannot tell whether the period is done, so the work did not start.
	ErrUnknownPeriod = errors.New("unknown period")
	// ErrClockSkew means that this host's clock and the servers' disagree about the period, so the work did not start.
	ErrClockSkew = errors.New("clock skew")
)

// A JobRun describes one attempt at a period.
type JobRun struct {
	// Period is a name such as 2026-12, 2026-12-22 or 2026-12-22T14:05:00Z. It may be an earlier period that is unfinished.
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

// NewPeriodicJob returns the job at path, which is created when it is first used. It takes WithCatchUp, WithZone, WithOffset,
// WithRetryAfter and the options of a lock.
func NewPeriodicJob(conn *zk.Conn, path string, options ...Option) *PeriodicJob {
	lock := newTarget(conn, path, recipeLock, options)
	lock.path += "/lock"
	return &PeriodicJob{path, lock}
}

// RunOnce makes one attempt at the current period, unless that is done. Call it on every host from a scheduler. It returns
// true if it has called the work, with the work's first error. The interval must be whole seconds.
//
// RunOnce waits while another host runs, and so retries a run that fails or crashes there. After waiting for one interval, it
// returns ErrNotAcquired or ErrUnavailable as TryRun does. If the connection's earlier calls show that another will come in
// this period, it returns false instead of waiting.
func (j *PeriodicJob) RunOnce(ctx context.Context, interval time.Duration, work JobWork) (ran bool, err error) {
	every, err := j.every(interval)
	if err != nil {
		return false, err
	}
	return j.newCall(ctx, rules.Call{Every: every}, interval, work).once()
}

// RunOnceMonthly is like RunOnce, for periods of a number of calendar months.
func (j *PeriodicJob) RunOnceMonthly(ctx context.Context, months int, work JobWork) (ran bool, err error) {
	every, err := j.everyMonths(months)
	if err != nil {
		return false, err
	}
	return j.newCall(ctx, rules.Call{Every: every}, time.Duration(min(months, 12))*31*24*time.Hour, work).once()
}

// RunOnceFor is like RunOnce, for a named period: an earlier one of the job's schedule, or one of your own calendar. It waits
// until ctx is done. Names are ordered as text, with embedded numbers by value, such as 2026-12 or 2026-W52.
func (j *PeriodicJob) RunOnceFor(ctx context.Context, name string, work JobWork) (ran bool, err error) {
	if name == "" || utf8.RuneCountInString(name) > nameRunesMax || !utf8.ValidString(name) {
		return false, fmt.Errorf("the period's name %.40q is not valid: use 1 to %d characters, such as 2026-12-22", name, nameRunesMax)
	} else if j.lock.err != nil {
		return false, j.lock.err
	}
	return j.newCall(ctx, rules.Call{Name: name}, noLimit, work).once()
}

// Run makes sure that work runs for each interval, here or in another process, until ctx is done. It then returns nil.
//
// A new job starts immediately. A period that has begun comes first: a failure is logged and retried (see WithRetryAfter), and
// after 10 attempts a later period takes precedence. Missed periods are logged, and run only with WithCatchUp.
// Run waits through an outage. It returns only errors that a retry cannot cure, such as ErrIncompatiblePath.
func (j *PeriodicJob) Run(ctx context.Context, interval time.Duration, work JobWork) error {
	every, err := j.every(interval)
	if err != nil {
		return err
	}
	return j.loop(ctx, every, work)
}

// RunMonthly is like Run, for periods of a number of calendar months.
func (j *PeriodicJob) RunMonthly(ctx context.Context, months int, work JobWork) error {
	every, err := j.everyMonths(months)
	if err != nil {
		return err
	}
	return j.loop(ctx, every, work)
}

func (j *PeriodicJob) every(interval time.Duration) (rules.Schedule, error) {
	if interval < time.Second || interval%time.Second != 0 {
		return rules.Schedule{}, fmt.Errorf("the interval %v is not valid: use whole seconds, at least 1", interval)
	} else if j.lock.zone != "" && interval%(24*time.Hour) != 0 {
		return rules.Schedule{}, fmt.Errorf("the interval %v is counted in UTC: omit WithZone, or use whole days", interval)
	}
	return j.schedule(int64(interval/time.Second), 0)
}

func (j *PeriodicJob) everyMonths(months int) (rules.Schedule, error) {
	if !(rules.Schedule{Months: int64(months)}).IsValid() {
		return rules.Schedule{}, fmt.Errorf("the number of months %d is not valid: use 1 to 6000", months)
	}
	return j.schedule(0, int64(months))
}

func (j *PeriodicJob) schedule(seconds, months int64) (_ rules.Schedule, err error) {
	offset := j.lock.offset
	every := rules.NewSchedule(seconds, months, int64(offset/time.Second), j.lock.zone != "")
	if offset%time.Second != 0 || !every.IsValid() {
		err = fmt.Errorf("the offset %v is not valid: use whole seconds, less than the interval and for months less than 28 days", offset)
	}
	return every, cmp.Or(j.lock.err, err)
}
