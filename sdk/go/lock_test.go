package quorate

// What is particular to Go. The conformance suite tests the contract.

import (
	"context"
	"errors"
	"slices"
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

// awaitChildren relies on the time limit of `go test`.
func awaitChildren(conn *zk.Conn, count int) []string {
	for ; ; time.Sleep(10 * time.Millisecond) {
		if names, _, err := conn.Children("/lock"); err == nil && len(names) == count {
			return names
		}
	}
}

func untilStopped(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestTheStopSignalIsTheCauseAndTheResult(t *testing.T) {
	conn := start(t)
	err := NewLock(conn, "/lock").Run(background, func(ctx context.Context, _ int64) error {
		_, err := conn.Set("/lock/"+awaitChildren(conn, 1)[0], []byte("__REVOKE__"), -1)
		check(t, err, nil)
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
