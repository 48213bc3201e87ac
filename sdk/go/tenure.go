package quorate

// The state of one acquisition, shared by the work and its contender: the stop signal, the loss and the result.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"quorate/sdk/go/internal/endedtests"
)

const (
	causeUnconfirmed = "unconfirmed"
	noLimit          = time.Duration(math.MaxInt64)
	// exitCode is the code with which `quorate lock` reports a lost lock.
	exitCode      = 123
	overrunAdvice = "make the work obey its context sooner, or pass WithExitOnOverrun(false) if its store checks tokens"
	// deadlineGrace is how long a call waits for its release even if the caller's deadline has passed.
	deadlineGrace = 100 * time.Millisecond
)

var errPanicked = errors.New("the work panicked")

// A grant is a fencing token, the holder's znode, and the session that owns it.
type grant struct {
	token, owner int64
	node         string
	// createdAt is when the request that created the znode was sent.
	createdAt time.Duration
}

type tenure struct {
	*target
	// The caller's context, the work's, and one that is done when the lock is lost.
	caller, ctx, lost  context.Context
	cancel, cancelLost context.CancelCauseFunc
	// outer is the work that is running on the caller's goroutine, and source the work whose context the caller has passed.
	outer, source *tenure
	// decided receives nil for a grant, or the reason why there is none.
	decided chan error
	// The work has ended; the contender's znode is deleted.
	ended, left chan struct{}
	isOverdue   atomic.Bool
	endedTests  int64
	// beforeRelease may be set by the work. The contender calls it once the work has ended, and may wait for the network.
	beforeRelease func()

	mutex               sync.Mutex
	grant               grant
	cause, reason, loss string
	hasStarted          bool
	deadlines
}

func newTenure(ctx context.Context, target *target) *tenure {
	t := &tenure{target: target, decided: make(chan error, 1), ended: make(chan struct{}), left: make(chan struct{})}
	t.caller, t.endedTests = ctx, endedtests.Count.Load()
	t.source, _ = ctx.Value(tenureKey{}).(*tenure)
	t.ctx, t.cancel = context.WithCancelCause(context.WithValue(ctx, tenureKey{}, t))
	t.lost, t.cancelLost = context.WithCancelCause(context.Background())
	return t
}

// run is the body of every entry point.
func (t *tenure) run(limit time.Duration, work Work) (err error) {
	defer t.cancel(nil)
	goroutine := goroutineID()
	t.outer = workOn(goroutine)
	if err := cmp.Or(t.err, t.checkOuter(), t.ctx.Err()); err != nil {
		return err
	}
	if err := t.checkDeadlock(limit); err != nil {
		return err
	}
	token, err := t.begin(limit)
	if err != nil {
		t.awaitRelease(t.end(err))
		return err
	}
	err = errPanicked
	setWorkOn(goroutine, t)
	defer func() {
		setWorkOn(goroutine, t.outer)
		hasPanicked := err == errPanicked
		if cause := context.Cause(t.ctx); errors.Is(cause, ErrStopped) && isInterruption(err) {
			err = errors.Join(cause, err)
		}
		t.awaitRelease(t.end(err))
		if err = t.conclude(err); hasPanicked && errors.Is(err, ErrLost) {
			t.log().Error("the lock was lost before the work panicked", "path", t.path, "error", err)
		}
	}()
	return work(t.ctx, token)
}

// isInterruption returns true for the errors of a cancelled call and of a killed command.
// Other errors are never wrapped after a graceful stop, because programs compare them with ==.
func isInterruption(err error) bool {
	exit, hasExited := errors.AsType[*exec.ExitError](err)
	return errors.Is(err, context.Canceled) || hasExited && exit.ExitCode() < 0
}

// begin waits for the lock, and returns the token if the work may start.
func (t *tenure) begin(limit time.Duration) (int64, error) {
	// The loss of an outer lock ends the wait. It reaches work that has started only through the caller's context.
	defer t.outer.cancelOnLoss(t.cancel)()
	if err := newContender(t, limit).wait(); err != nil {
		return 0, err
	}
	if err := t.checkOuter(); err != nil {
		return 0, err
	}
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if t.check(); t.isSignalled {
		return 0, t.stopError()
	}
	err := t.ctx.Err()
	t.hasStarted = err == nil
	return t.grant.token, err
}

// awaitRelease ignores a cancellation, because a program that shuts down closes its connection next.
// Outer work cannot obey its stop signal while it waits here, so that ends the wait.
func (t *tenure) awaitRelease(limit time.Duration) {
	if deadline, hasDeadline := t.caller.Deadline(); hasDeadline {
		limit = min(limit, max(time.Until(deadline), deadlineGrace))
	}
	for end := now() + limit; !await(t.left, min(retryPause, end-now())) && now() < end && !t.isOuterUnconfirmed(); {
	}
}

// locked calls change with the mutex, which stop, lose, check and stopError need.
func (t *tenure) locked(change func()) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	change()
}

// stop sends the stop signal. The first reason counts.
func (t *tenure) stop(cause, reason string) {
	if t.cause == "" {
		t.cause, t.reason = cause, reason
		t.markSignal(now())
		t.cancel(t.stopError())
	}
}

func (t *tenure) lose(reason string) {
	if t.loss == "" {
		t.loss = reason
		t.markLoss(now())
		t.cancelLost(t.stopError())
	}
	t.stop(causeUnconfirmed, reason)
}

// check applies the lease's deadlines.
func (t *tenure) check() {
	if isClosed(t.ended) || t.grant.token == 0 {
		return
	}
	if t.session.hasEnded(t.grant.owner) {
		t.lose("the session has ended")
		return
	}
	switch t.apply(now(), t.session.age(t.grant.owner), t.session.timeout()); {
	case t.isLost:
		t.lose("the session was not confirmed within its timeout")
	case t.isSignalled:
		t.stop(causeUnconfirmed, "the session was not confirmed within two thirds of its timeout")
	}
}

func (t *tenure) stopError() error {
	if t.loss != "" {
		return fmt.Errorf("%w: %s: %s", ErrLost, t.path, t.loss)
	}
	return fmt.Errorf("%w: %s: %s", ErrStopped, t.path, t.reason)
}

func (t *tenure) wasStopped() bool {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.isSignalled
}

// supervise applies the deadlines until the work ends, and reports an overrun. It never waits for the network.
func (t *tenure) supervise() {
	// Closing the connection releases the lock, so that signal must not wait for the next check.
	pause := t.session.await
	var loss string
	t.locked(func() { t.checkedAt = now() })
	for !t.isOverdue.Load() {
		if pause(t.ended, min(t.session.timeout()/100, 100*time.Millisecond)) {
			return
		}
		if isClosed(t.session.closed) {
			pause = await
		}
		t.locked(func() {
			t.check()
			loss = t.loss
			t.isOverdue.Store(t.checkOverrun(now(), t.session.timeout()) && t.hasStarted && !isClosed(t.ended))
		})
	}
	if t.mustExit && t.endedTests == endedtests.Count.Load() {
		// Standard error may be a full pipe.
		time.AfterFunc(t.session.timeout()/100, func() { os.Exit(exitCode) })
		fmt.Fprintf(os.Stderr, "the work under %s is still running after its lease has ended: %s; exiting: %s\n", t.path, loss, overrunAdvice)
		os.Exit(exitCode)
	}
	t.log().Error("the work is still running after its lease has ended", "path", t.path, "reason", loss)
}

// end records that the work has ended, which starts the release. It returns how long to wait for that.
func (t *tenure) end(err error) time.Duration {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	switch t.check(); {
	case t.cause != "":
	case err == errPanicked:
		t.cause, t.reason = "panicked", err.Error()
	case t.ctx.Err() == context.Canceled && (err == nil || isOfContext(t.ctx, err)):
		t.cause, t.reason = "shut_down", "the caller's context was cancelled"
	case err != nil && t.hasStarted:
		t.cause, t.reason = "failed", "the work returned an error"
	default:
		t.cause, t.reason = "released", "released by the holder"
	}
	close(t.ended)
	switch {
	case t.loss != "", err != nil && t.cause == causeUnconfirmed, t.grant.token == 0 && !t.session.isConnected():
		return 0
	case t.grant.token == 0 && t.session.age(t.session.conn.SessionID()) >= ageStop:
		// No response is likely, and outer work needs this time to obey its stop signal.
		return 0
	case t.grant.token == 0:
		return time.Second
	}
	return time.Duration(max(0, ageEnd-t.session.age(t.grant.owner)) * float64(t.session.timeout()))
}

// isOfContext returns true if err only reports that ctx is done.
func isOfContext(ctx context.Context, err error) bool {
	return errors.Is(err, ctx.Err()) || errors.Is(err, context.Cause(ctx))
}

// conclude decides the result: ErrLost if the lock may have been lost before the work ended.
func (t *tenure) conclude(err error) error {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if !isClosed(t.left) && err == nil && t.loss == "" {
		if t.session.hasEnded(t.grant.owner) && t.session.age(t.grant.owner) < 1 {
			t.lose("the session was ended before the release")
		} else {
			t.log().Warn("cannot reach a server to release the lock; retrying in the background", "path", t.path)
		}
	}
	if t.loss != "" && !errors.Is(err, ErrLost) {
		return errors.Join(t.stopError(), err)
	}
	return err
}
