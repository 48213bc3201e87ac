package quorate

// Acquisitions inside other work: the loss of an outer lock, and calls that would wait for themselves.
//
// A context does not show nesting reliably: work may pass on a fresh one, or give its own to a goroutine that it never waits
// for. So a call counts as nested only on the work's own goroutine. On other goroutines, the context carries the stop signal.

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"time"
)

// working has the innermost tenure of each goroutine that is running work.
var working = struct {
	sync.Mutex
	tenures map[string]*tenure
}{tenures: map[string]*tenure{}}

// tenureKey finds the tenure from whose context another is derived.
type tenureKey struct{}

// goroutineID is empty if the stack trace has an unknown format.
func goroutineID() string {
	var trace [40]byte
	if words := bytes.Fields(trace[:runtime.Stack(trace[:], false)]); len(words) > 2 && string(words[0]) == "goroutine" {
		return string(words[1])
	}
	return ""
}

func workOn(goroutine string) *tenure {
	working.Lock()
	defer working.Unlock()
	return working.tenures[goroutine]
}

func setWorkOn(goroutine string, t *tenure) {
	working.Lock()
	defer working.Unlock()
	if t == nil || goroutine == "" {
		delete(working.tenures, goroutine)
	} else {
		working.tenures[goroutine] = t
	}
}

// cancelOnLoss calls cancel when this lock or one around it is lost, until stop is called. The receiver may be nil.
func (t *tenure) cancelOnLoss(cancel context.CancelCauseFunc) (stop func()) {
	if t == nil {
		return func() {}
	}
	stopOwn, stopOuter := context.AfterFunc(t.lost, func() { cancel(context.Cause(t.lost)) }), t.outer.cancelOnLoss(cancel)
	return func() { stopOwn(); stopOuter() }
}

// anyOuter returns true if a lock matches whose work waits for this call. It calls matches with that lock's mutex.
func (t *tenure) anyOuter(matches func(*tenure) bool) (isFound bool) {
	for _, outer := range slices.Compact([]*tenure{t.outer, t.source}) {
		if outer != nil && !isFound && !isClosed(outer.ended) {
			outer.locked(func() { isFound = matches(outer) })
			isFound = isFound || outer.anyOuter(matches)
		}
	}
	return isFound
}

// isOuterUnconfirmed returns true once an outer lock's stop signal is due. Its session may be shorter than this one's.
func (t *tenure) isOuterUnconfirmed() bool {
	return t.anyOuter(func(it *tenure) bool { return it.session.age(it.grant.owner) >= ageStop })
}

// checkOuter applies the deadlines of the outer locks, whose supervisors may not have run since a pause of the process.
// If one on this goroutine is lost, it returns the error of the caller's context, or else ErrLost.
func (t *tenure) checkOuter() error {
	for source := t.source; source != nil; source = source.source {
		source.locked(source.check)
	}
	for outer := t.outer; outer != nil; outer = outer.outer {
		if outer.locked(outer.check); outer.lost.Err() != nil {
			return cmp.Or(t.caller.Err(), context.Cause(outer.lost))
		}
	}
	return nil
}

// checkDeadlock fails if the call could never acquire the lock, and has no limit of its own.
func (t *tenure) checkDeadlock(limit time.Duration) error {
	if err := t.checkCallback(); err != nil {
		if limit != noLimit {
			return fmt.Errorf("%w: %w", ErrNotAcquired, err)
		}
		return err
	}
	if _, hasDeadline := t.caller.Deadline(); hasDeadline || limit != noLimit {
		return nil
	}
	holds := func(it *tenure) bool { return it.session == t.session && it.path == t.path && !isClosed(it.ended) }
	done := t.caller.Done()
	isHeld, isEndless := false, done == nil
	for outer := t.outer; outer != nil; outer = outer.outer {
		isHeld = isHeld || holds(outer)
		isEndless = isEndless || done == outer.ctx.Done() || done == outer.caller.Done()
	}
	if isHeld && isEndless {
		return fmt.Errorf("%w: this goroutine already holds %s, which is not reentrant: call the inner work directly", ErrDeadlock, t.path)
	}
	for source := t.source; source != nil; source = source.source {
		isHeld = isHeld || holds(source)
	}
	if isHeld && !t.hasWarnedOfReentry.Swap(true) {
		t.log().Warn("work is requesting its own lock, which is not reentrant; it deadlocks if it waits for this call", "path", t.path)
	}
	return nil
}

// checkCallback fails inside the connection's event callback, which blocks all of its responses.
func (t *target) checkCallback() error {
	if !t.session.hasCallback {
		return nil
	}
	// The callback of another connection is harmless, so the frame must have this one as its receiver.
	receiver := fmt.Appendf(nil, "(%p,", t.session.conn)
	for frame := range bytes.SplitSeq(debug.Stack(), []byte("\n")) {
		if bytes.Contains(frame, []byte("/zk.(*Conn).")) && bytes.Contains(frame, receiver) {
			return fmt.Errorf("%w: %s is used in the connection's event callback, which blocks its responses: start a goroutine", ErrDeadlock, t.path)
		}
	}
	return nil
}
