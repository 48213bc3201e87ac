package quorate

// One call of a job: peek without the lock, then wait, fail, or make an attempt, until nothing is left to do.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"quorate/sdk/go/internal/rules"
)

const (
	// attemptsMax is how often an earlier period is tried before the call's own takes precedence.
	attemptsMax = 10
	// pollMax limits a sleep, because the wall clock may be adjusted.
	pollMax = time.Minute
)

type jobCall struct {
	*PeriodicJob
	caller  context.Context
	request rules.Call
	work    JobWork
	// limit is that of TryRun, and counts from begun. The work's time is added to begun.
	limit time.Duration
	begun time.Time
	// mayLeave returns true if another call will come within the time that the period has left.
	mayLeave func(leftMs int64) bool
	// skewed is the last period whose wait for the servers' time was logged.
	skewed string
}

func (j *PeriodicJob) newCall(ctx context.Context, request rules.Call, limit time.Duration, work JobWork) *jobCall {
	request.AtMs, request.Zone, request.CatchUp, request.Attempts = j.wallMs(), j.lock.zone, j.lock.catchesUp, attemptsMax
	return &jobCall{PeriodicJob: j, caller: ctx, request: request, work: work, limit: limit, begun: time.Now(), mayLeave: func(int64) bool { return false }}
}

func (j *PeriodicJob) wallMs() int64 { return rules.ClampMs(j.lock.wallClock().UnixMilli()) }

func (c *jobCall) remaining() time.Duration {
	if c.limit == noLimit {
		return noLimit
	}
	return max(0, c.limit-time.Since(c.begun))
}

// once is the body of the calls for a scheduler.
func (c *jobCall) once() (ran bool, err error) {
	// This remains if the work panics.
	err = errPanicked
	if c.request.Name == "" {
		own := c.lock.session.cadences.of(c.path, c.request.Every)
		c.mayLeave = own.expectsAnother
		own.onCall()
		defer func() { own.onReturn(err == nil) }()
	}
	var firstFailure error
	for {
		a, err := c.next()
		ran = ran || a.hasStarted
		if c.request.CatchUp && a.hasStarted && a.stop == nil && isClosed(a.recorded) && a.writeErr == nil {
			if err != nil {
				c.logFailure(a, err)
				firstFailure, c.request.Failed = cmp.Or(firstFailure, err), append(c.request.Failed, a.Decision.Period)
			}
			continue
		}
		if c.request.CatchUp && a.Decision.Period != a.Period {
			// Without an error, the program would take the call's own period for done.
			err = cmp.Or(err, a.stop)
		}
		if firstFailure != nil && err != nil {
			return ran, errors.Join(firstFailure, err)
		}
		return ran, cmp.Or(firstFailure, err)
	}
}

func (j *PeriodicJob) loop(ctx context.Context, every rules.Schedule, work JobWork) error {
	c := j.newCall(ctx, rules.Call{Every: every, IsLoop: true, RetryAfterMs: j.lock.retryAfter.Milliseconds()}, noLimit, work)
	for ctx.Err() == nil {
		a, err := c.next()
		switch {
		case ctx.Err() != nil:
		case a.hasStarted && !a.isRejected:
			if err != nil {
				c.logFailure(a, err)
			}
		case errors.Is(err, ErrUnknownPeriod), errors.Is(err, ErrClockSkew):
			j.lock.log().Warn("the job's period cannot run", "path", j.path, "error", err)
			fallthrough
		case err == nil:
			if err := c.sleep(max(a.LeftMs, 1)); err != nil && ctx.Err() == nil {
				return err
			}
		default:
			return err
		}
	}
	return nil
}

func (c *jobCall) logFailure(a *attempt, err error) {
	c.lock.log().Warn("the job's run has not succeeded", "path", c.path, "period", a.Decision.Period, "attempt", a.Decision.Attempt, "error", err)
}

// next returns after one attempt, after an error, or when the call has nothing to do.
func (c *jobCall) next() (a *attempt, err error) {
	for {
		a = &attempt{jobCall: c}
		if a.Verdict, err = c.peek(); err != nil {
			return a, err
		}
		mayLeave := c.mayLeave(a.LeftMs)
		if a.Decision.Kind == rules.NeedsLock {
			limit := c.remaining()
			if mayLeave {
				limit = 0
			}
			if err = a.run(limit); mayLeave && !a.hasStarted && errors.Is(err, ErrNotAcquired) {
				return a, nil
			} else if err != nil || a.hasStarted {
				return a, err
			}
		}
		switch d := a.Decision; {
		case d.Kind == rules.NeedsLock:
			// The lock was lost or revoked before the work could start.
			continue
		case d.Kind == rules.Nothing:
			return a, nil
		case d.Kind == rules.Refuse:
			return a, a.refusal()
		case d.Why == rules.Early:
		case !mayLeave && d.Ms > c.remaining().Milliseconds():
			return a, a.refusal()
		default:
			if d.Why == rules.Clock && c.skewed != a.Period {
				c.skewed = a.Period
				c.lock.log().Warn("the job's period waits for the servers' clock", "path", c.path, "error", a.refusal())
			}
			if mayLeave {
				return a, nil
			}
		}
		if err := c.sleep(a.Decision.Ms); err != nil {
			return a, err
		}
	}
}

// waiting returns a context for waits, which also ends when a lock around the call is lost.
func (c *jobCall) waiting() (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(c.caller)
	unwatch := workOn(goroutineID()).cancelOnLoss(cancel)
	return ctx, func() { unwatch(); cancel(nil) }
}

func (c *jobCall) sleep(ms int64) error {
	ctx, stop := c.waiting()
	defer stop()
	c.lock.session.await(ctx.Done(), time.Duration(min(ms, pollMax.Milliseconds()))*time.Millisecond)
	return cmp.Or(c.caller.Err(), context.Cause(ctx))
}

// peek decides without the lock, so that a period that is done costs one read, and a wrong path stays untouched.
func (c *jobCall) peek() (rules.Verdict, error) {
	if err := cmp.Or(c.caller.Err(), c.lock.checkCallback()); err != nil {
		return rules.Verdict{}, err
	}
	s, request := c.lock.session, c.request
	if c.lock.leavesSilentServer {
		s.failover.arm(c.lock)
		defer s.failover.disarm()
	}
	waiting, stop := c.waiting()
	defer stop()
	ctx, cancel := context.WithTimeout(waiting, max(c.remaining(), s.timeout()))
	defer cancel()
	if c.remaining() > s.timeout() {
		go func() {
			var logged atomic.Int64
			for pause := s.timeout(); !await(ctx.Done(), pause); {
				pause = c.lock.logOutage(c.path, &logged)
			}
		}()
	}
	v, err := retry(ctx, s, func() (rules.Verdict, error) { return c.decideUnlocked(request) })
	if err != nil && err == ctx.Err() {
		unavailable := fmt.Errorf("%w: %s after %v: %w", ErrUnavailable, c.path, time.Since(c.begun).Round(time.Millisecond), errNoResponse)
		return v, cmp.Or(c.caller.Err(), context.Cause(waiting), unavailable)
	} else if err != nil {
		return v, fmt.Errorf("cannot read the job %s: %w", c.path, err)
	}
	return v, nil
}

func (j *PeriodicJob) decideUnlocked(request rules.Call) (v rules.Verdict, err error) {
	store := jobStore{job: j, conn: j.lock.session.conn}
	if err := store.readHistory(); err != nil {
		return v, err
	}
	if store.History != nil {
		if v = store.decide(request, nil); v.Decision.Kind == rules.Nothing {
			return v, nil
		}
	}
	if err := store.readLatest(); err != nil {
		return v, err
	}
	switch v = store.decide(request, nil); v.Decision.Kind {
	case rules.NeedsLock:
		return v, store.claim()
	case rules.Nothing:
		// This adopts the run of an old host. A failure only costs the next call a read.
		if store.commit() == nil {
			j.logNotices(v.Notices)
		}
	}
	return v, nil
}

func (s *jobStore) decide(request rules.Call, runner *rules.Runner) rules.Verdict {
	nowMs := s.job.wallMs()
	if request.IsLoop {
		request.AtMs = nowMs
	}
	return s.Decide(request, nowMs, runner, hostZones{time.UnixMilli(nowMs), time.Local})
}

var noticeMessages = map[rules.NoticeKind]string{
	rules.NoticeMissed:    "the job has missed periods; WithCatchUp or RunOnceFor runs them",
	rules.NoticeAbandoned: "the job leaves a period unfinished; WithCatchUp or RunOnceFor runs it again",
	rules.NoticePostponed: "the job postpones a period that is pausing between attempts",
	rules.NoticeServed:    "a period did not run under its name, because a run on the earlier schedule covered most of it",
	rules.NoticeForgotten: "the outcome of the job's unfinished periods is now unknown",
}

func (j *PeriodicJob) logNotices(notices []rules.Notice) {
	for _, it := range notices {
		j.lock.log().Warn(noticeMessages[it.Kind], "path", j.path, "first", it.First, "last", it.Last)
	}
}
