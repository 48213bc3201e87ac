package quorate

// What is particular to Go. The conformance suite tests the contract.

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

var background = context.Background()

func connect(t *testing.T, servers []string) *zk.Conn {
	conn, _, err := zk.Connect(servers, 40*time.Second, zk.WithLogInfo(false))
	check(t, err, nil)
	t.Cleanup(conn.Close)
	return conn
}

func start(t *testing.T) *zk.Conn {
	t.Parallel()
	return connect(t, quoratetest.Config{Servers: 1}.Start(t).Servers)
}

func check(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

// awaitChildren returns the contenders, once there are count of them. A count of 0 also waits until no companion is left.
// It relies on the time limit of `go test`.
func awaitChildren(conn *zk.Conn, count int) []string {
	for ; ; time.Sleep(10 * time.Millisecond) {
		names, _, err := conn.Children("/lock")
		if names = slices.DeleteFunc(names, func(it string) bool { return count > 0 && isCompanion(it) }); err == nil && len(names) == count {
			return names
		}
	}
}

func isCompanion(name string) bool { return strings.Contains(name, "-kazoo-__lock__") }

func nothing(context.Context, int64) error { return nil }

func create(t *testing.T, conn *zk.Conn, node, data string, flags int32) string {
	t.Helper()
	node, err := conn.Create(node, []byte(data), flags, zk.WorldACL(zk.PermAll))
	check(t, err, nil)
	return node
}

func spawn(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	return result
}

func eventually(condition func() bool) {
	for !condition() {
		time.Sleep(time.Millisecond)
	}
}

// logLines receives what a lock logs.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) { l <- string(line); return len(line), nil }

func captureLog() (logLines, Option) {
	lines := make(logLines, 100)
	return lines, WithLogger(slog.New(slog.NewTextHandler(lines, nil)))
}

func revoke(t *testing.T, conn *zk.Conn) {
	_, err := conn.Set("/lock/"+awaitChildren(conn, 1)[0], []byte("__REVOKE__"), -1)
	check(t, err, nil)
}

func untilStopped(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestTheStopSignalIsTheCauseAndTheResult(t *testing.T) {
	conn := start(t)
	err := NewLock(conn, "/lock").Run(background, func(ctx context.Context, _ int64) error {
		revoke(t, conn)
		<-ctx.Done()
		check(t, context.Cause(ctx), ErrStopped)
		return ctx.Err()
	})
	if !errors.Is(err, ErrStopped) || errors.Is(err, ErrLost) {
		t.Fatalf("got %v", err)
	}
}

func TestACancelledWaiterLeavesNoZnode(t *testing.T) {
	conn := start(t)
	lock := NewLock(conn, "/lock")
	check(t, lock.Run(background, func(context.Context, int64) error {
		ctx, cancel := context.WithCancel(background)
		go func() { awaitChildren(conn, 2); cancel() }()
		check(t, lock.Run(ctx, nil), context.Canceled)
		awaitChildren(conn, 1)
		return nil
	}), nil)
}

func TestAShutdownWithACauseIsClean(t *testing.T) {
	election := NewElection(start(t), "/lock")
	ctx, cancel := context.WithCancelCause(background)
	check(t, election.Run(ctx, func(ctx context.Context, _ int64) error {
		cancel(errors.New("terminated"))
		return context.Cause(ctx)
	}), nil)
}

func TestAPanicReleasesTheLockAndContinues(t *testing.T) {
	conn := start(t)
	election := NewElection(conn, "/lock")
	defer func() {
		if recovered := recover(); recovered != "broken" || election.IsLive() {
			t.Errorf("recovered %v, live: %v", recovered, election.IsLive())
		}
		awaitChildren(conn, 0)
	}()
	_ = election.Run(background, func(context.Context, int64) error { panic("broken") })
}

func TestAFreeLockIsGrantedByItsCreateAndHasItsACL(t *testing.T) {
	conn := start(t)
	check(t, conn.AddAuth("digest", []byte("user:password")), nil)
	acl := zk.DigestACL(zk.PermAll, "user", "password")
	check(t, NewLock(conn, "/lock", WithACL(acl)).Run(background, func(_ context.Context, token int64) error {
		found, stat, err := conn.GetACL("/lock/" + awaitChildren(conn, 1)[0])
		if err == nil && (stat.Czxid != token || !slices.Equal(found, acl)) {
			t.Errorf("got token %d, czxid %d and %v", token, stat.Czxid, found)
		}
		return err
	}), nil)
}

func TestClosingTheConnectionLosesTheLockAndEndsTheElection(t *testing.T) {
	conn := start(t)
	check(t, NewLock(conn, "/lock").Run(background, func(ctx context.Context, _ int64) error {
		conn.Close()
		return untilStopped(ctx)
	}), ErrLost)
	check(t, NewElection(conn, "/election").Run(background, nil), zk.ErrConnectionClosed)
}

func TestInvalidArgumentsAreRejected(t *testing.T) {
	for _, path := range []string{"/", "a", "/a/"} {
		check(t, NewLock(nil, path).Run(background, nil), zk.ErrInvalidPath)
	}
	if NewElection(nil, "/a").Run(background, nil) == nil {
		t.Error("a missing connection was accepted")
	}
}

func TestTheFixtureInjectsFaults(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Start(t)
	link := ensemble.Link()
	conn := connect(t, link.Servers)
	ensemble.Restart(ensemble.KillLeader())
	link.Freeze()
	link.Heal()
	check(t, NewLock(conn, "/lock").Run(background, func(ctx context.Context, _ int64) error {
		ensemble.Expire(conn.SessionID())
		return untilStopped(ctx)
	}), ErrLost)
}

func TestAKilledCommandIsErrStopped(t *testing.T) {
	conn := start(t)
	err := NewLock(conn, "/lock").Run(background, func(ctx context.Context, _ int64) error {
		command := exec.CommandContext(ctx, "sleep", "300")
		check(t, command.Start(), nil)
		revoke(t, conn)
		return command.Wait()
	})
	check(t, err, ErrStopped)
	if !errors.As(err, new(*exec.ExitError)) {
		t.Errorf("got %v", err)
	}
}

func TestAShutdownHidesNeitherALossNorTheWorksError(t *testing.T) {
	conn := start(t)
	shutDownAfter := func(stop func(), result error) error {
		ctx, cancel := context.WithCancel(background)
		defer cancel()
		return NewElection(conn, "/lock").Run(ctx, func(ctx context.Context, _ int64) error {
			stop()
			<-ctx.Done()
			cancel()
			return result
		})
	}
	check(t, shutDownAfter(func() { revoke(t, conn) }, context.Canceled), nil)
	check(t, shutDownAfter(func() { revoke(t, conn) }, io.EOF), io.EOF)
	check(t, shutDownAfter(conn.Close, nil), ErrLost)
}

func TestTheWorksOwnErrorIsUnchangedAfterAStop(t *testing.T) {
	conn := start(t)
	for _, own := range []error{io.EOF, exec.Command("false").Run()} {
		if err := NewLock(conn, "/lock").Run(background, func(ctx context.Context, _ int64) error {
			revoke(t, conn)
			<-ctx.Done()
			return own
		}); err != own {
			t.Errorf("got %v, want %v", err, own)
		}
	}
}

func TestAShutdownWaitsForTheOutcomeOfItsRelease(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Config{Servers: 1}.Start(t)
	link := ensemble.Link()
	conn := connect(t, link.Servers)
	ctx, cancel := context.WithCancel(background)
	started := make(chan struct{})
	result := spawn(func() error {
		return NewLock(conn, "/lock").Run(ctx, func(context.Context, int64) error { close(started); <-ctx.Done(); return nil })
	})
	<-started
	link.Cut()
	ensemble.Expire(conn.SessionID())
	cancel()
	for range 4 {
		eventually(func() bool { _, err := conn.Sync("/"); return err == zk.ErrNoServer })
	}
	link.Heal()
	check(t, <-result, ErrLost)
}

// A dueContext is at its deadline, but lets the work start however long that takes.
type dueContext struct{ context.Context }

func (dueContext) Deadline() (time.Time, bool) { return time.Now(), true }

func TestADeadlineHoldsInAPartition(t *testing.T) {
	t.Parallel()
	link := quoratetest.Config{Servers: 1}.Start(t).Link()
	conn := connect(t, link.Servers)
	lock := NewLock(conn, "/lock")
	check(t, lock.Run(dueContext{background}, func(context.Context, int64) error {
		link.Freeze()
		return nil
	}), nil)
	ctx, cancel := context.WithTimeout(background, 10*time.Millisecond)
	defer cancel()
	check(t, lock.TryRun(ctx, 0, nil), context.DeadlineExceeded)
	if lock.target.session.age(conn.SessionID()) >= ageStop {
		t.Error("a call waited for the lease to end")
	}
	link.Heal()
	check(t, lock.Run(background, nothing), nil)
}

func TestClosingTheConnectionEndsTheHeartbeatsPause(t *testing.T) {
	conn := start(t)
	s := NewLock(conn, "/lock").target.session
	go conn.Close()
	s.await(nil, noLimit)
	eventually(func() bool {
		registry.Lock()
		defer registry.Unlock()
		return sessions[conn] == nil
	})
}
