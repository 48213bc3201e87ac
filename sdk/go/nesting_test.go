package quorate

// Locks inside other work.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

func TestReentryFailsOnlyIfItWouldWaitForEver(t *testing.T) {
	conn := start(t)
	lock := NewLock(conn, "/lock")
	caller, cancel := context.WithCancel(background)
	defer cancel()
	var detached <-chan error
	check(t, NewLock(conn, "/lock").Run(caller, func(ctx context.Context, _ int64) error {
		for _, ctx := range []context.Context{ctx, caller, background} {
			check(t, lock.Run(ctx, nil), ErrDeadlock)
		}
		check(t, NewLock(conn, "/other").Run(ctx, func(ctx context.Context, _ int64) error { return lock.Run(ctx, nil) }), ErrDeadlock)
		detached = spawn(func() error { return lock.Run(context.WithoutCancel(ctx), nothing) })
		awaitChildren(conn, 2)
		check(t, lock.TryRun(ctx, 0, nil), ErrNotAcquired)
		timed, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
		defer cancel()
		check(t, lock.Run(timed, nil), context.DeadlineExceeded)
		return nil
	}), nil)
	check(t, errors.Join(<-detached, lock.Run(background, nothing)), nil)
}

func TestInnerWorkNeverStartsAfterTheOuterLockIsLost(t *testing.T) {
	conn := start(t)
	block(t, conn, "lock-")
	check(t, NewLock(conn, "/outer").Run(background, func(context.Context, int64) error {
		names, _, err := conn.Children("/outer")
		check(t, err, nil)
		deleted := spawn(func() error { awaitChildren(conn, 2); return conn.Delete("/outer/"+names[0], -1) })
		check(t, NewLock(conn, "/lock").Run(background, nil), ErrLost)
		check(t, NewLock(conn, "/free").Run(background, nil), ErrLost)
		check(t, NewElection(conn, "/election").Run(background, nil), ErrLost)
		return <-deleted
	}), ErrLost)
}

func TestInnerCallsFollowTheContextThatTheyWereGiven(t *testing.T) {
	conn := start(t)
	inner := NewLock(conn, "/inner")
	check(t, NewLock(conn, "/lock").Run(background, func(outer context.Context, _ int64) error {
		check(t, inner.Run(context.WithoutCancel(outer), func(ctx context.Context, _ int64) error {
			check(t, conn.Delete("/lock/"+awaitChildren(conn, 1)[0], -1), nil)
			<-outer.Done()
			_, err := conn.Sync("/")
			return errors.Join(err, ctx.Err())
		}), nil)
		if err := inner.Run(outer, nil); err != context.Canceled {
			t.Errorf("got %v", err)
		}
		return nil
	}), ErrLost)
}

func TestCleanUpAfterAGracefulStopCanTakeALock(t *testing.T) {
	conn := start(t)
	check(t, NewLock(conn, "/lock").Run(background, func(ctx context.Context, _ int64) error {
		revoke(t, conn)
		<-ctx.Done()
		check(t, NewLock(conn, "/inner").Run(ctx, nil), context.Canceled)
		return NewLock(conn, "/inner").Run(context.WithoutCancel(ctx), nothing)
	}), nil)
}

func TestALeaderThatAwaitsALockShutsDown(t *testing.T) {
	conn := start(t)
	block(t, conn, "lock-")
	ctx, cancel := context.WithCancel(background)
	go func() { awaitChildren(conn, 2); cancel() }()
	check(t, NewElection(conn, "/election").Run(ctx, func(ctx context.Context, _ int64) error {
		return NewLock(conn, "/lock").Run(ctx, nil)
	}), nil)
}

func TestAnEventCallbackCannotUseItsOwnConnection(t *testing.T) {
	t.Parallel()
	servers, conns, results := quoratetest.Config{Servers: 1}.Start(t).Servers, make(chan *zk.Conn), make(chan error)
	other, _, err := zk.Connect(servers, 40*time.Second, zk.WithEventCallback(func(zk.Event) {}))
	check(t, err, nil)
	defer other.Close()
	own, _, err := zk.Connect(servers, 40*time.Second, zk.WithEventCallback(func(event zk.Event) {
		if event.Type != zk.EventNodeCreated {
			return
		}
		for conn := range conns {
			results <- NewLock(conn, "/lock").Run(background, nothing)
		}
	}))
	check(t, err, nil)
	defer own.Close()
	defer close(conns)
	_, _, _, err = own.ExistsW("/event")
	check(t, err, nil)
	create(t, other, "/event", "", zk.FlagPersistent)
	conns <- own
	check(t, <-results, ErrDeadlock)
	conns <- other
	check(t, <-results, nil)
}

func TestAnInnerReleaseLeavesTheOuterWorkTimeToStop(t *testing.T) {
	t.Parallel()
	link := quoratetest.Config{Servers: 1}.Start(t).Link()
	conn, _, err := zk.Connect(link.Servers, 12*time.Second, zk.WithLogInfo(false))
	check(t, err, nil)
	defer conn.Close()
	err = NewLock(conn, "/lock").Run(background, func(ctx context.Context, _ int64) error {
		check(t, NewLock(conn, "/inner").Run(ctx, func(context.Context, int64) error { link.Cut(); return nil }), nil)
		return untilStopped(ctx)
	})
	if !errors.Is(err, ErrStopped) || errors.Is(err, ErrLost) {
		t.Fatalf("got %v", err)
	}
}

func TestAnInnerWaitLeavesTheOuterWorkTimeToStop(t *testing.T) {
	t.Parallel()
	link := quoratetest.Config{Servers: 1}.Start(t).Link()
	conn, _, err := zk.Connect(link.Servers, 12*time.Second, zk.WithLogInfo(false))
	check(t, err, nil)
	defer conn.Close()
	block(t, conn, "lock-")
	var delay time.Duration
	err = NewLock(conn, "/outer").Run(background, func(ctx context.Context, _ int64) error {
		signalledAt := make(chan time.Time, 1)
		go func() { awaitChildren(conn, 2); link.Freeze(); <-ctx.Done(); signalledAt <- time.Now() }()
		err := NewLock(conn, "/lock").Run(ctx, nil)
		delay = time.Since(<-signalledAt)
		return err
	})
	if check(t, err, ErrStopped); delay > 900*time.Millisecond {
		t.Errorf("the inner call returned %v after the stop signal", delay)
	}
}
