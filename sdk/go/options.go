package quorate

// The options of locks, jobs and elections.

import (
	"cmp"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
)

// An Option configures a Lock, a PeriodicJob or an Election.
type Option func(*target)

// WithIdentity names the holder in `quorate who`. The default is the host name and process ID.
func WithIdentity(identity string) Option { return func(t *target) { t.identity = identity } }

// WithACL sets the ACL of the znodes that are created. The default is open to all.
func WithACL(acl []zk.ACL) Option { return func(t *target) { t.acl = acl } }

// WithKazooNames uses only the names that kazoo and go-zookeeper wait for. Without a naming option, Curator waits too.
func WithKazooNames() Option { return func(t *target) { t.pattern = patternKazoo } }

// WithSelectorNames uses only the names that go-zookeeper's Lock and Curator's InterProcessMutex and LeaderSelector wait for.
// Without a naming option, kazoo and Curator's LeaderLatch wait too.
func WithSelectorNames() Option { return func(t *target) { t.pattern = patternLock } }

// WithJavaRecipeNames uses the names of WriteLock in ZooKeeper's own recipes. Curator, kazoo and go-zookeeper cannot share the path.
func WithJavaRecipeNames() Option { return func(t *target) { t.pattern = patternJavaRecipe } }

// WithDeleteWhenIdle lets the servers delete a Lock's znode while it is idle, for paths such as one for each order.
// Tokens keep increasing. Parents stay, and so does a znode that was created without this option.
//
// Do not use it if any contender has a lock delay, if the znode gets an ACL or a quota later, or if kazoo shares the lock.
func WithDeleteWhenIdle() Option { return func(t *target) { t.deletesWhenIdle = true } }

// WithOffset delays the start of a PeriodicJob's intervals. With two hours, a day begins at 02:00 UTC, or at
// 02:00 in the zone of WithZone.
func WithOffset(offset time.Duration) Option { return func(t *target) { t.offset = offset } }

// WithZone names the time zone of a PeriodicJob's days and months, such as "Europe/Helsinki". By default, a job keeps the zone
// of the process that created it.
func WithZone(name string) Option { return func(t *target) { t.zone = name } }

// WithCatchUp makes a PeriodicJob also run its missed and unfinished periods, oldest first. The work must use JobRun.Period.
func WithCatchUp() Option { return func(t *target) { t.catchesUp = true } }

// WithRetryAfter sets how long a PeriodicJob's Run waits after a failure, before the next attempt. The default is 30 s.
func WithRetryAfter(delay time.Duration) Option { return func(t *target) { t.retryAfter = delay } }

// WithLeaveSilentServer sets whether the connection moves to another server if its own has been silent for a quarter of the
// session timeout, while this lock is held or awaited. A move fails the requests in flight. The default is true.
func WithLeaveSilentServer(isEnabled bool) Option {
	return func(t *target) { t.leavesSilentServer = isEnabled }
}

// WithLogger sets the logger for warnings and overruns. The default is slog.Default().
func WithLogger(logger *slog.Logger) Option { return func(t *target) { t.logger = logger } }

// WithExitOnOverrun sets whether the process exits with code 123 if work is still running when its lease has ended.
// The default is true, as is a call without an argument. Pass false only if the store checks tokens; an overrun is then logged.
func WithExitOnOverrun(isEnabled ...bool) Option {
	return func(t *target) { t.mustExit = !slices.Contains(isEnabled, false) }
}

// target is a lock or election, and the options with which this process contends for it.
type target struct {
	session                         *session
	path, recipe, pattern, identity string
	acl                             []zk.ACL
	mustExit, deletesWhenIdle       bool
	leavesSilentServer              bool
	logger                          *slog.Logger
	offset, retryAfter              time.Duration
	zone                            string
	wallClock                       func() time.Time
	catchesUp                       bool
	hasWarnedOfReentry              *atomic.Bool
	// err is a mistake in the arguments, which every run returns.
	err error
}

func (t *target) log() *slog.Logger { return cmp.Or(t.logger, slog.Default()) }

var validPath = regexp.MustCompile(`^(/[^/]+)+$`)

func newTarget(conn *zk.Conn, path, recipe string, options []Option) *target {
	t := &target{path: path, recipe: recipe, acl: zk.WorldACL(zk.PermAll), mustExit: true, leavesSilentServer: true, retryAfter: retryDelay}
	t.wallClock, t.hasWarnedOfReentry = time.Now, new(atomic.Bool)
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
	case t.retryAfter < 0:
		t.err = fmt.Errorf("the retry delay %v is negative: pass 0 or more to WithRetryAfter", t.retryAfter)
	case t.deletesWhenIdle && recipe == recipeElection:
		t.err = fmt.Errorf("the election %s cannot use WithDeleteWhenIdle, because its record must outlive its leaders: omit the option", path)
	case t.deletesWhenIdle && t.pattern == patternKazoo:
		t.err = fmt.Errorf("%s cannot use both WithDeleteWhenIdle and WithKazooNames, because kazoo fails on a deleted lock: omit one", path)
	default:
		// This starts the heartbeat early, because the first confirmation takes time on ZooKeeper.
		t.session, t.err = sessionOf(conn)
	}
	return t
}
