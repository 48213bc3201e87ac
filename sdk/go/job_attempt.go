package quorate

// One attempt at a job's period: take the lock, record the run, do the work, and record its result.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"quorate/sdk/go/internal/rules"
)

const (
	// Shorter periods keep the connection's own session, so that a crash does not cost several of them.
	longPeriodSeconds = 60
	// recordGrace is how long finished work waits for its record even after a shutdown. That suffices for a new session.
	recordGrace = 3 * time.Second
)

type attempt struct {
	*jobCall
	// Verdict is that of the peek, until the lock's holder has its own.
	rules.Verdict
	// serversMs is the servers' time at the holder's verdict.
	serversMs  int64
	hasStarted bool
	// outcome is the zero value unless the work has ended with a result to record.
	outcome rules.Outcome
	endedAt time.Duration
	// stop is the stop signal, if the work has had one.
	stop error
	// recorded is closed when the result's write has ended, with writeErr.
	recorded chan struct{}
	writeErr error
	// isRejected is true if the servers have refused that write for good.
	isRejected bool
}

// run takes the lock within the limit of TryRun, and then follows the holder's verdict. If the lock is lost or revoked before
// that, it returns nil and leaves the verdict unchanged.
func (a *attempt) run(limit time.Duration) (err error) {
	lock := *a.lock
	if seconds := a.request.Every.Seconds; seconds == 0 || seconds >= longPeriodSeconds {
		if lock.session, err = lock.session.forJobs(); err != nil {
			return fmt.Errorf("cannot acquire %s: %w", lock.path, err)
		}
	}
	t := newTenure(a.caller, &lock)
	err = t.run(limit, func(context.Context, int64) error { return a.hold(t) })
	switch {
	case a.outcome.State != "":
		a.awaitRecord(t)
		return a.conclude(err)
	case !a.hasStarted && errors.Is(err, ErrStopped):
		return cmp.Or(a.caller.Err(), t.checkOuter())
	}
	return err
}

// hold is the lock's work. Its wait ends with the stop signal, so that an outage cannot make it overrun its lease.
func (a *attempt) hold(t *tenure) (err error) {
	h := &jobHolder{job: a.PeriodicJob, tenure: t, request: a.request}
	var v rules.Verdict
	var beginErr error
	var took time.Duration
	decided := make(chan struct{})
	go func() {
		defer close(decided)
		v, beginErr = persist(t.ctx, t.session, h.begin)
	}()
	// The contender keeps its znode until the result is written, however long an outage lasts.
	a.recorded = make(chan struct{})
	t.beforeRelease = func() {
		defer close(a.recorded)
		if <-decided; a.outcome.State != "" {
			a.writeErr = h.finish(a.outcome, took)
		} else if !a.hasStarted && h.period != "" {
			// The attempt may be recorded, and would count as lost.
			_ = h.finish(rules.Outcome{State: rules.Stopped}, 0)
		}
	}
	select {
	case <-decided:
	case <-t.ctx.Done():
	}
	if t.locked(t.check); t.ctx.Err() != nil {
		return t.ctx.Err()
	} else if beginErr != nil {
		return fmt.Errorf("cannot record the run of %s: %w", a.path, beginErr)
	}
	a.Verdict, a.serversMs = v, h.runner().ServersMs
	if a.logNotices(v.Notices); v.Decision.Kind != rules.Run {
		return nil
	}
	a.hasStarted, err = true, errPanicked
	defer func(began time.Duration) {
		a.endedAt = now()
		took, a.outcome = a.endedAt-began, outcomeOf(t, err)
		a.begun, a.stop = a.begun.Add(took), cmp.Or(a.caller.Err(), context.Cause(t.ctx))
	}(now())
	return a.work(t.ctx, JobRun{Period: v.Decision.Period, Attempt: int(v.Decision.Attempt), Token: t.grant.token})
}

// outcomeOf returns the zero value for work that has panicked, or has stopped because a lock was in doubt. The next holder
// counts that as lost.
func outcomeOf(t *tenure, err error) rules.Outcome {
	isInDoubt := func(it *tenure) bool { return it.cause == causeUnconfirmed || it.loss != "" }
	var isLost bool
	t.locked(func() { t.check(); isLost = isInDoubt(t) })
	switch {
	case err == nil:
		return rules.Outcome{State: rules.Done}
	case err == errPanicked:
		return rules.Outcome{}
	case t.ctx.Err() != context.Canceled && !isLost:
		return rules.Outcome{State: rules.Failed, Error: err.Error()}
	case isLost, t.anyOuter(isInDoubt):
		return rules.Outcome{}
	}
	return rules.Outcome{State: rules.Stopped}
}

// awaitRecord lets finished work wait through an outage as the call would for the lock, because the program may exit next.
// Even a shutdown waits while the servers respond.
func (a *attempt) awaitRecord(t *tenure) {
	deadline, hasDeadline := t.caller.Deadline()
	graceEnd := a.endedAt + recordGrace
	for !await(a.recorded, retryPause) && !t.isOuterUnconfirmed() && !(hasDeadline && time.Now().After(deadline)) {
		mayWait := now() < graceEnd || t.caller.Err() == nil && a.remaining() > 0
		if !(a.outcome.State == rules.Done && mayWait) && !t.session.isResponsive() {
			return
		}
	}
}

// conclude adds the outcome of the result's write to the lock's result.
func (a *attempt) conclude(result error) error {
	switch {
	case !isClosed(a.recorded):
		return cmp.Or(result, fmt.Errorf("%w: the period %s of %s is done, but not recorded yet, so it may run again; retrying in the background",
			ErrUnavailable, a.Decision.Period, a.path))
	case a.writeErr != nil:
		a.isRejected = !errors.Is(a.writeErr, ErrLost)
		return errors.Join(result, fmt.Errorf("cannot record the result of %s for %s, so that period may run again: %w", a.path, a.Decision.Period, a.writeErr))
	case a.outcome.State == rules.Done:
		return nil
	}
	return result
}

// refusal returns the error for a refusal, or for a wait that exceeds the call's limit.
func (a *attempt) refusal() error {
	switch a.Decision.Why {
	case rules.UnknownPeriod:
		return fmt.Errorf("%w: the record of %s cannot tell whether %s is done: if it really did not run, use `quorate lock %s --every INTERVAL --period %s --force -- COMMAND`",
			ErrUnknownPeriod, a.path, a.Period, shellWord(a.path), shellWord(a.Period))
	case rules.UnknownZone:
		return fmt.Errorf("%w: %s counts days in a time zone that is unknown here: check WithZone and the zone in Status, or import time/tzdata", ErrIncompatiblePath, a.path)
	case rules.Pause:
		return fmt.Errorf("%w: %s pauses for another %v, because attempts at %s were lost", ErrNotAcquired, a.path, time.Duration(a.Decision.Ms)*time.Millisecond, a.Period)
	}
	problem := "has not begun"
	if a.Decision.Why == rules.Behind {
		problem = "is over"
	}
	format := func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
	return fmt.Errorf("%w: the period %s of %s %s by the servers' time %s, and this host's time is %s: check both clocks",
		ErrClockSkew, a.Period, a.path, problem, format(a.serversMs), format(a.wallMs()))
}
