package quorate

// One attempt at a job's period: take the lock, record the run, do the work, and record its result.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-zookeeper/zk"
)

type attempt struct {
	*PeriodicJob
	work JobWork
	// choose returns the period to run, given the latest run.
	choose func(last jobRecord) (_ period, hasWork bool, _ error)
	// isLoop makes the attempt wait for the retry delay.
	isLoop bool

	hasStarted, hasSucceeded bool
	record                   jobRecord
	// recorded is closed when the result's write has ended, with writeErr.
	recorded chan struct{}
	writeErr error
	// isRejected is true if the servers have refused that write for good.
	isRejected bool
}

// run returns nil without starting the work if there is none. The limit is that of TryRun.
func (a *attempt) run(ctx context.Context, limit time.Duration) error {
	if a.lock.err != nil {
		return a.lock.err
	}
	begun := time.Now()
	for {
		if hasWork, err := a.look(ctx, begun, limit); err != nil || !hasWork {
			return err
		}
		remaining := limit
		if limit != noLimit {
			remaining = max(0, limit-time.Since(begun))
		}
		t := newTenure(ctx, a.lock)
		err := t.run(remaining, func(context.Context, int64) error { return a.hold(t) })
		switch {
		case a.hasStarted:
			a.awaitRecord(t, begun, limit)
			return a.conclude(err)
		case !errors.Is(err, ErrStopped), ctx.Err() != nil, t.checkOuter() != nil:
			return err
		}
		// The lock was lost or revoked before the work could start.
	}
}

// look reads the record without the lock, so that a period that is done costs one read, and a wrong path stays untouched.
func (a *attempt) look(caller context.Context, begun time.Time, limit time.Duration) (hasWork bool, err error) {
	if err := cmp.Or(caller.Err(), a.lock.checkCallback()); err != nil {
		return false, err
	}
	s := a.lock.session
	if a.lock.leavesSilentServer {
		s.failover.arm(a.lock)
		defer s.failover.disarm()
	}
	ctx, cancel := context.WithTimeout(caller, max(limit, s.timeout())-time.Since(begun))
	defer cancel()
	last, err := retry(ctx, s, a.readOrCreate)
	if err != nil && err == ctx.Err() {
		return false, cmp.Or(caller.Err(), fmt.Errorf("%w: %s after %v: %w", ErrUnavailable, a.path, time.Since(begun).Round(time.Millisecond), errNoResponse))
	} else if err != nil {
		return false, fmt.Errorf("cannot read the job %s: %w", a.path, err)
	}
	_, hasWork, err = a.choose(last)
	return hasWork, err
}

func (a *attempt) readOrCreate() (jobRecord, error) {
	for {
		if last, err := a.read(); err != zk.ErrNoNode {
			return last, err
		}
		if err := a.lock.create(a.path, (&record{recipe: recipeJob}).encode(), false); err != nil && err != zk.ErrNodeExists {
			return jobRecord{}, err
		}
	}
}

// hold is the lock's work. Its requests end with the stop signal, so that an outage cannot make it overrun its lease.
func (a *attempt) hold(t *tenure) (err error) {
	s := a.lock.session
	last, err := retry(t.ctx, s, a.readOrCreate)
	if err != nil {
		return fmt.Errorf("cannot read the job %s: %w", a.path, err)
	}
	if delay := last.retryIn(a.lock.retryAfter, time.Now()); a.isLoop && await(t.ctx.Done(), delay) {
		return t.ctx.Err()
	}
	p, hasWork, err := a.choose(last)
	if err != nil || !hasWork {
		return err
	}
	if last.hasRun() && last.State != JobDone && comparePeriods(p.name, last.Period) > 0 {
		a.lock.log().Error("giving up an unfinished period, because a later one is due", "path", a.path, "period", last.Period, "error", last.Error)
	}
	begun := last.begun(p, a.lock.identity, t.grant.token, time.Now())
	version, err := retry(t.ctx, s, func() (int32, error) { return a.write(t, begun.record) })
	if err != nil {
		return fmt.Errorf("cannot record the run of %s: %w", a.path, err)
	}
	begun.version = version
	a.record, a.hasStarted, a.recorded = begun, true, make(chan struct{})
	err = errPanicked
	defer func() { a.recordBeforeRelease(t, err) }()
	return a.work(t.ctx, JobRun{Period: p.name, Attempt: begun.Attempt, Token: begun.Token})
}

// recordBeforeRelease leaves the write to the contender, which keeps its znode until then, however long an outage lasts.
// The write succeeds only if no other host has taken over, so it also counts after the lease has ended.
func (a *attempt) recordBeforeRelease(t *tenure, err error) {
	var wasStopped bool
	t.locked(func() {
		t.check()
		wasStopped = t.isSignalled || t.ctx.Err() == context.Canceled
	})
	a.hasSucceeded = err == nil
	ended := a.record.ended(err, wasStopped, time.Since(a.record.Began))
	t.beforeRelease = func() {
		_, a.writeErr = persist(context.Background(), t.session, func() (int32, error) { return a.write(t, ended) })
		close(a.recorded)
	}
}

// awaitRecord lets finished work wait through an outage as the call would for the lock, because the program may exit next.
// Inside another lock, that would make the outer work overrun its lease.
func (a *attempt) awaitRecord(t *tenure, begun time.Time, limit time.Duration) {
	for a.hasSucceeded && !t.isNested() && t.caller.Err() == nil && time.Since(begun) < limit && !await(a.recorded, retryPause) {
	}
}

// conclude adds the outcome of the result's write to the lock's result.
func (a *attempt) conclude(result error) error {
	switch {
	case !isClosed(a.recorded):
		return cmp.Or(result, fmt.Errorf("%w: the period %s of %s is done, but not recorded yet, so it may run again; retrying in the background",
			ErrUnavailable, a.record.Period, a.path))
	case a.writeErr != nil:
		a.isRejected = !errors.Is(a.writeErr, ErrLost)
		return errors.Join(result, fmt.Errorf("cannot record the result of %s for %s, so that period may run again: %w", a.path, a.record.Period, a.writeErr))
	case a.hasSucceeded:
		return nil
	}
	return result
}

// write stores the record, provided that the holder's znode exists, and returns its new version. It is safe to repeat.
func (a *attempt) write(t *tenure, r *record) (int32, error) {
	conn, data := t.session.conn, r.encode()
	for version := r.version; ; {
		_, err := conn.Multi(&zk.CheckVersionRequest{Path: t.grant.node, Version: -1}, &zk.SetDataRequest{Path: a.path, Data: data, Version: version})
		if err != zk.ErrBadVersion && err != zk.ErrNoNode {
			return version + 1, err
		}
		// The response to an earlier write was lost, the record was edited, or the holder's znode is gone.
		found, stat, readErr := conn.Get(a.path)
		switch {
		case readErr == nil && bytes.Equal(found, data):
			return stat.Version, nil
		case isTransient(readErr):
			return 0, readErr
		case err == zk.ErrNoNode:
			return 0, fmt.Errorf("%w: %s: the holder's znode is gone", ErrLost, t.path)
		case readErr != nil:
			return 0, readErr
		}
		version = stat.Version
	}
}
