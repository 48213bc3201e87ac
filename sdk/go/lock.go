// Package quorate provides locks and leader election that stop their work before the lock can pass to another holder.
// It uses the program's own go-zookeeper connection, and works with Quorate and Apache ZooKeeper.
package quorate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
)

// Test for these errors with errors.Is. A rejection by the server, or a closed connection, is one of zk's errors.
var (
	// ErrNotAcquired means that the lock was not acquired within the time limit, so the work did not start.
	ErrNotAcquired = errors.New("lock not acquired")
	// ErrIncompatiblePath means that the path belongs to another recipe, or holds data that a lock would overwrite.
	ErrIncompatiblePath = errors.New("incompatible path")
	// ErrStopped is the cause of the work's context after a stop signal from the library.
	ErrStopped = errors.New("work stopped")
	// ErrLost means that the lock may have passed to another holder before the work ended. It wraps ErrStopped.
	ErrLost = fmt.Errorf("%w: lock lost", ErrStopped)
)

// Work runs under a lock. It must return soon after ctx is done, and wait for the goroutines that it has started.
// The fencing token increases with every grant.
type Work func(ctx context.Context, token int64) error

// An Option configures a Lock or an Election.
type Option func(*target)

// WithIdentity names the holder in `quorate who`. The default is the host name and process ID.
func WithIdentity(identity string) Option { return func(t *target) { t.identity = identity } }

// WithACL sets the ACL of the znodes that are created. The default is open to all.
func WithACL(acl []zk.ACL) Option { return func(t *target) { t.acl = acl } }

// WithKazooNames makes the lock exclude kazoo's own Lock instead of Curator's.
func WithKazooNames() Option { return func(t *target) { t.pattern = "__lock__" } }

// WithExitOnOverrun makes the process exit with code 123 if work is still running when its lease has ended.
func WithExitOnOverrun() Option { return func(t *target) { t.mustExit = true } }

// target is a lock or election, and the options with which this process contends for it.
type target struct {
	session                         *session
	path, recipe, pattern, identity string
	acl                             []zk.ACL
	mustExit                        bool
	// err is a mistake in the arguments, which every run returns.
	err error
	// isChecked is true while the path is known to exist and to belong to this recipe.
	isChecked atomic.Bool
}

var validPath = regexp.MustCompile(`^(/[^/]+)+$`)

func newTarget(conn *zk.Conn, path, recipe, pattern string, options []Option) *target {
	t := &target{path: path, recipe: recipe, pattern: pattern, acl: zk.WorldACL(zk.PermAll)}
	for _, option := range options {
		option(t)
	}
	if t.identity == "" {
		host, _ := os.Hostname()
		t.identity = fmt.Sprintf("%s:%d", host, os.Getpid())
	}
	switch {
	case !validPath.MatchString(path):
		t.err = fmt.Errorf("%w %q: use an absolute path such as /locks/report", zk.ErrInvalidPath, path)
	case requestPattern.MatchString(t.identity):
		t.err = fmt.Errorf("the identity %q is reserved for requests to holders: choose another", t.identity)
	default:
		// This starts the heartbeat early, because the first confirmation takes time on ZooKeeper.
		t.session, t.err = sessionOf(conn)
	}
	return t
}

// A Lock is a distributed lock. Goroutines can share it. It is not reentrant.
type Lock struct{ target *target }

// NewLock returns the lock at path, which is created when it is first used.
func NewLock(conn *zk.Conn, path string, options ...Option) *Lock {
	return &Lock{newTarget(conn, path, recipeLock, "lock-", options)}
}

// Run waits for the lock, calls work, and releases the lock once work has returned.
//
// The work's context is done when ctx is, and on the stop signal. Run returns the work's error, or ErrLost if the lock may
// have been lost before the work returned.
func (l *Lock) Run(ctx context.Context, work Work) error {
	return newTenure(ctx, l.target).run(noLimit, work)
}

// TryRun is like Run, but waits at most limit for the lock and then returns ErrNotAcquired. A limit of 0 tries once.
// The limit does not apply to the work.
func (l *Lock) TryRun(ctx context.Context, limit time.Duration, work Work) error {
	return newTenure(ctx, l.target).run(max(limit, 0), work)
}
