// Package quorate provides locks, periodic jobs and leader election that stop their work before the lock can pass to another
// holder. It uses a go-zookeeper connection, from Connect or the program's own, and works with Quorate and Apache ZooKeeper.
package quorate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-zookeeper/zk"
)

// Test for these errors with errors.Is. A rejection by the server, or a closed connection, is one of zk's errors.
var (
	// ErrNotAcquired means that another contender had the lock until the wait limit, so the work did not start.
	ErrNotAcquired = errors.New("lock not acquired")
	// ErrUnavailable means that the ensemble did not respond in time. It does not show that another holder exists.
	ErrUnavailable = errors.New("ensemble unavailable")
	// ErrIncompatiblePath means that the path belongs to another recipe, or holds data that a lock would overwrite.
	ErrIncompatiblePath = errors.New("incompatible path")
	// ErrStopped is the cause of the work's context after a stop signal from the library.
	ErrStopped = errors.New("work stopped")
	// ErrLost means that the lock may have passed to another holder before the work ended. It wraps ErrStopped.
	ErrLost = fmt.Errorf("%w: lock lost", ErrStopped)
	// ErrTicketInUse means that a running or paused process owns the ticket file.
	ErrTicketInUse = errors.New("ticket file in use")
	// ErrDeadlock means that the call would wait for itself: its goroutine holds the lock, or runs the connection's event callback.
	ErrDeadlock = errors.New("deadlock")
)

// Work runs under a lock. It must return soon after ctx is done, and wait for the goroutines that it has started.
// The fencing token increases with every grant.
type Work func(ctx context.Context, token int64) error

// A Lock is a distributed lock. Goroutines can share it. It is not reentrant.
type Lock struct{ target *target }

// NewLock returns the lock at path, which is created when it is first used.
func NewLock(conn *zk.Conn, path string, options ...Option) *Lock {
	return &Lock{newTarget(conn, path, recipeLock, options)}
}

// Run waits for the lock, calls work, and releases the lock once work has returned.
//
// The work's context is done when ctx is, and on the stop signal. Run returns the work's error, or ErrLost if the lock may
// have been lost before the work returned. After a stop signal, context.Canceled and the error of a killed command also wrap
// ErrStopped. Run waits for the release even if ctx is cancelled. At its deadline, the release continues in the background.
func (l *Lock) Run(ctx context.Context, work Work) error {
	return newTenure(ctx, l.target).run(noLimit, work)
}

// TryRun is like Run, but waits at most limit for another holder and then returns ErrNotAcquired. A limit of 0 tries once.
// The limit does not apply to the work. If the ensemble does not respond, TryRun returns ErrUnavailable after the limit or
// one session timeout, whichever is longer, unless ctx ends sooner.
func (l *Lock) TryRun(ctx context.Context, limit time.Duration, work Work) error {
	return newTenure(ctx, l.target).run(max(limit, 0), work)
}
