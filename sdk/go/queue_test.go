package quorate

// Crowds, handovers and tries.

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"path"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

func waitingIn(lock *Lock) int {
	all := &lock.target.session.lines
	all.mutex.Lock()
	defer all.mutex.Unlock()
	return all.used[lineKey{"/lock", recipeLock}].waiting.Len()
}

func readRecord(t *testing.T, lock *Lock) *record {
	r, err := lock.target.parse(lock.target.session.conn.Get("/lock"))
	check(t, err, nil)
	return r
}

// block creates a contender of another library, and returns the function that deletes it.
func block(t *testing.T, conn *zk.Conn, prefix string) (unblock func()) {
	create(t, conn, "/lock", "", zk.FlagPersistent)
	node := create(t, conn, "/lock/"+prefix, "plain", zk.FlagEphemeralSequential)
	return func() { check(t, conn.Delete(node, -1), nil) }
}

func TestACrowdHasFewZnodesAndOneWritePerGrant(t *testing.T) {
	conn := start(t)
	lock, unblock := NewLock(conn, "/lock"), block(t, conn, "lock-")
	tokens := make([]int64, 3*activeMax)
	var results []<-chan error
	for at := range tokens {
		results = append(results, spawn(func() error {
			return NewLock(conn, "/lock").Run(background, func(_ context.Context, token int64) error { tokens[at] = token; return nil })
		}))
		awaitChildren(conn, 1+min(at+1, activeMax))
		eventually(func() bool { return waitingIn(lock) == max(0, at+1-activeMax) })
	}
	check(t, lock.TryRun(background, 0, nil), errTaken)
	check(t, lock.TryRun(background, time.Millisecond, nil), ErrNotAcquired)
	ctx, cancel := context.WithTimeout(background, 10*time.Millisecond)
	defer cancel()
	check(t, lock.Run(ctx, nil), context.DeadlineExceeded)
	unblock()
	for at, result := range results {
		if check(t, <-result, nil); at > 0 && tokens[at] <= tokens[at-1] {
			t.Errorf("waiter %d was overtaken", at-1)
		}
	}
	awaitChildren(conn, 0)
	if r := readRecord(t, lock); int(r.version) != len(tokens)+1 || r.holder() != "" || !r.hasRelease(tokens[len(tokens)-2]) {
		t.Errorf("%d writes: %s", r.version, r.encode())
	}
}

func TestOneOfSimultaneousTriesWins(t *testing.T) {
	const count = 5 * activeMax
	lock, results, finish := NewLock(start(t), "/lock"), make(chan error), make(chan struct{})
	for range count {
		go func() {
			results <- lock.TryRun(background, 0, func(context.Context, int64) error { <-finish; return nil })
		}()
	}
	for range count - 1 {
		check(t, <-results, errTaken)
	}
	close(finish)
	check(t, <-results, nil)
}

func TestTriesInACrowdStateTheTrueReason(t *testing.T) {
	t.Parallel()
	const count, timeout = 10 * activeMax, 10 * time.Second
	conn, _, err := zk.Connect(quoratetest.Config{Servers: 1}.Start(t).Servers, timeout, zk.WithLogInfo(false))
	check(t, err, nil)
	defer conn.Close()
	block(t, conn, "lock-")
	lock, results := NewLock(conn, "/lock"), make(chan error, count)
	for range count {
		go func() { results <- lock.TryRun(background, timeout, nil) }()
	}
	for range count {
		check(t, <-results, errTaken)
	}
}

func TestADisconnectedTryDoesNotReportAnotherHolder(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Config{Servers: 1}.Start(t)
	link := ensemble.Link()
	block(t, connect(t, ensemble.Servers), "lock-")
	conn, _, err := zk.Connect(link.Servers, 4*time.Second, zk.WithLogInfo(false))
	check(t, err, nil)
	defer conn.Close()
	lock := NewLock(conn, "/lock")
	for range activeMax {
		spawn(func() error { return lock.Run(background, nothing) })
	}
	awaitChildren(conn, 1+activeMax)
	link.Cut()
	eventually(func() bool { return !lock.target.session.isConnected() })
	once := spawn(func() error { return lock.TryRun(background, 0, nil) })
	checkUnavailable(t, lock.TryRun(background, time.Millisecond, nil))
	checkUnavailable(t, <-once)
}

func checkUnavailable(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, ErrUnavailable) || !errors.Is(err, zk.ErrNoServer) || errors.Is(err, ErrNotAcquired) {
		t.Errorf("got %v", err)
	}
}

func TestALimitThatPassesInAnOutageDoesNotReportAnotherHolder(t *testing.T) {
	t.Parallel()
	const timeout = 6 * time.Second
	ensemble := quoratetest.Config{Servers: 1}.Start(t)
	link, other := ensemble.Link(), connect(t, ensemble.Servers)
	block(t, other, "lock-")
	lock, begun := NewLock(mustConnect(t, WithServers(link.Servers...), WithSessionTimeout(timeout)), "/lock"), time.Now()
	result := spawn(func() error { return lock.TryRun(background, timeout/2, nil) })
	awaitChildren(other, 2)
	link.Freeze()
	if checkUnavailable(t, <-result); time.Since(begun) < timeout {
		t.Error("the call did not wait for a session timeout")
	}
}

func TestATryOutlastsAFailedConnection(t *testing.T) {
	t.Parallel()
	link := quoratetest.Config{Servers: 1}.Start(t).Link()
	conn := connect(t, link.Servers)
	check(t, NewLock(conn, "/lock").TryRun(background, time.Nanosecond, nothing), nil)
	link.Cut()
	once := spawn(func() error { return NewLock(conn, "/once").TryRun(background, 0, nothing) })
	short := spawn(func() error { return NewLock(conn, "/short").TryRun(background, time.Millisecond, nothing) })
	for range 2 {
		eventually(func() bool { _, err := conn.Sync("/"); return err == zk.ErrNoServer })
	}
	link.Heal()
	check(t, errors.Join(<-once, <-short), nil)
}

func TestAReleaseGrantsOnlyToASuccessorThatCanAccept(t *testing.T) {
	conn := start(t)
	lock := NewLock(conn, "/lock")
	for _, it := range []struct {
		identity, record  string
		result            error
		leaves, isGranted bool
	}{
		{identity: "first", isGranted: true},
		{identity: "second", isGranted: true},
		{identity: "first", isGranted: true},
		{identity: "first", leaves: true},
		{identity: "first", result: io.EOF},
		{identity: "first", record: `{"recipe":"lock","hasLockDelay":true}`},
		{identity: ""},
	} {
		unblock := block(t, conn, "lock-")
		_, err := conn.Set("/lock", []byte(it.record), -1)
		check(t, err, nil)
		successor := make(chan string, 1)
		result := spawn(func() error {
			return lock.Run(background, func(context.Context, int64) error {
				if it.leaves {
					return conn.Delete(<-successor, -1)
				}
				return it.result
			})
		})
		awaitChildren(conn, 2)
		node := create(t, conn, "/lock/"+newMark(it.identity)+patternLock, it.identity, zk.FlagEphemeralSequential)
		successor <- node
		unblock()
		check(t, <-result, it.result)
		r := readRecord(t, lock)
		if it.isGranted && (r.holder() != path.Base(node) || field[string](r, "holderIdentity") != it.identity) || !it.isGranted && r.holder() != "" {
			t.Errorf("%v: got %s", it, r.encode())
		}
		_ = conn.Delete(node, -1)
		check(t, conn.Delete("/lock", -1), nil)
	}
}

func TestASuccessorThatGivesUpRecordsARelease(t *testing.T) {
	conn := start(t)
	block(t, conn, "lock-")
	lock := NewLock(conn, "/lock")
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	result := spawn(func() error { return lock.Run(ctx, nil) })
	waiter := slices.Min(awaitChildren(conn, 2))
	grant, err := conn.Set("/lock", readRecord(t, lock).granted(waiter, "waiter", time.Second, 0).encode(), -1)
	check(t, err, nil)
	cancel()
	check(t, <-result, context.Canceled)
	awaitChildren(conn, 1)
	if r := readRecord(t, lock); r.holder() != "" || r.token() != grant.Mzxid {
		t.Errorf("got %s", r.encode())
	}
}

// A hookedSocket shows a test what the client sends and receives.
type hookedSocket struct {
	net.Conn
	onWrite func([]byte)
	onRead  func([]byte) error
}

func (s hookedSocket) Write(data []byte) (int, error) { s.onWrite(data); return s.Conn.Write(data) }

func (s hookedSocket) Read(data []byte) (int, error) {
	count, err := s.Conn.Read(data)
	if err := s.onRead(data[:count]); err != nil {
		return 0, err
	}
	return count, err
}

func connectHooked(t *testing.T, hooks hookedSocket) *zk.Conn {
	t.Parallel()
	dial := func(network, address string, limit time.Duration) (_ net.Conn, err error) {
		socket := hooks
		socket.Conn, err = net.DialTimeout(network, address, limit)
		return socket, err
	}
	conn, _, err := zk.Connect(quoratetest.Config{Servers: 1}.Start(t).Servers, 40*time.Second, zk.WithDialer(dial), zk.WithLogInfo(false))
	check(t, err, nil)
	t.Cleanup(conn.Close)
	return conn
}

func TestALostHandoverResponseLeavesNoOrphan(t *testing.T) {
	var isSent, isLost atomic.Bool
	conn := connectHooked(t, hookedSocket{
		onWrite: func(data []byte) { isSent.CompareAndSwap(false, bytes.Contains(data, []byte("releasedTokens"))) },
		onRead: func([]byte) error {
			if isSent.Load() && !isLost.Swap(true) {
				return io.EOF
			}
			return nil
		},
	})
	lock, unblock, results := NewLock(conn, "/lock"), block(t, conn, "lock-"), make(chan error)
	for range activeMax + 4 {
		go func() { results <- lock.Run(background, nothing) }()
	}
	awaitChildren(conn, 1+activeMax)
	eventually(func() bool { return waitingIn(lock) == 4 })
	unblock()
	for range activeMax + 4 {
		check(t, <-results, nil)
	}
	awaitChildren(conn, 0)
}
