package quorate

// The requests and round trips of an acquisition.

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
)

// A trace has the kinds of a connection's requests under /lock.
type trace struct {
	mutex sync.Mutex
	kinds []string
	// No response arrives until this many requests are in the trace.
	awaited int
	// beforeGrant is called once, before the next write that names a holder.
	beforeGrant func()
}

func connectTraced(t *testing.T) (conn, other *zk.Conn, sent *trace) {
	sent = &trace{}
	conn = connectHooked(t, hookedSocket{onWrite: sent.add, onRead: func([]byte) error {
		for end := time.Now().Add(5 * time.Second); sent.isHeld(); time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Errorf("a request has waited for a response to %s", sent.reset(0, nil))
			}
		}
		return nil
	}})
	_, err := conn.Sync("/")
	check(t, err, nil)
	return conn, connect(t, []string{conn.Server()}), sent
}

func (r *trace) add(frame []byte) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if bytes.Contains(frame, []byte("/lock")) {
		kinds := map[uint32]string{4: "get", 9: "sync", 12: "list", 14: "multi", 19: "container"}
		r.kinds = append(r.kinds, kinds[binary.BigEndian.Uint32(frame[8:])])
	}
	if r.beforeGrant != nil && bytes.Contains(frame, []byte("holderIdentity")) {
		r.beforeGrant()
		r.beforeGrant = nil
	}
}

func (r *trace) isHeld() bool {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	return len(r.kinds) < r.awaited
}

// reset starts a new trace, and returns the previous one in alphabetical order.
func (r *trace) reset(awaited int, beforeGrant func()) string {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	kinds := r.kinds
	r.kinds, r.awaited, r.beforeGrant = nil, awaited, beforeGrant
	slices.Sort(kinds)
	return strings.Join(kinds, " ")
}

// checkAtBest repeats an attempt, because the scheduler can reorder requests, or add those of long work.
func checkAtBest(t *testing.T, want string, attempt func(number int) string) {
	t.Helper()
	var got []string
	for number := 0; number < 20 && !slices.Contains(got, want); number++ {
		got = append(got, attempt(number))
	}
	if !slices.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func queueSuccessor(conn *zk.Conn, lock string) (string, error) {
	return conn.Create(lock+"/"+newMark("next")+patternLock, []byte("next"), zk.FlagEphemeralSequential, zk.WorldACL(zk.PermAll))
}

func TestALockPerOrderTakesTwoRoundTrips(t *testing.T) {
	conn, _, sent := connectTraced(t)
	check(t, NewLock(conn, "/lock/first", WithDeleteWhenIdle()).Run(background, nothing), nil)
	checkAtBest(t, "container get list multi multi", func(order int) string {
		sent.reset(4, nil)
		check(t, NewLock(conn, fmt.Sprint("/lock/", order), WithDeleteWhenIdle()).Run(background, nothing), nil)
		return sent.reset(0, nil)
	})
}

func TestAShortLivedPathMayExistAlready(t *testing.T) {
	conn, other, sent := connectTraced(t)
	block(t, other, "lock-")
	create(t, other, "/free", "", zk.FlagPersistent)
	create(t, other, "/data", "precious", zk.FlagPersistent)
	_, err := other.SetACL("/", zk.WorldACL(zk.PermRead), -1)
	check(t, err, nil)
	check(t, NewLock(conn, "/free", WithDeleteWhenIdle()).Run(background, nothing), nil)
	check(t, NewLock(conn, "/missing", WithDeleteWhenIdle()).Run(background, nil), zk.ErrNoAuth)
	check(t, NewLock(conn, "/data", WithDeleteWhenIdle()).Run(background, nil), ErrIncompatiblePath)
	eventually(func() bool {
		data, stat, err := other.Get("/data")
		return err == nil && string(data) == "precious" && stat.NumChildren == 0
	})
	check(t, NewLock(conn, "/lock", WithDeleteWhenIdle()).TryRun(background, 0, nil), ErrNotAcquired)
	if got := sent.reset(0, nil); got != "get get list list sync" {
		t.Errorf("a try has sent %s", got)
	}
}

func TestAHandoverTakesSixRequests(t *testing.T) {
	conn, other, sent := connectTraced(t)
	create(t, other, "/lock", "", zk.FlagPersistent)
	lock := NewLock(conn, "/lock")
	holder, err := queueSuccessor(other, "/lock")
	check(t, err, nil)
	checkAtBest(t, "get get list list multi multi", func(int) string {
		result := spawn(func() error { return lock.Run(background, nothing) })
		eventually(func() bool { _, isWatched := lock.target.session.watches.Load(holder); return isWatched })
		waiter := slices.DeleteFunc(awaitChildren(other, 2), func(it string) bool { return it == path.Base(holder) })[0]
		successor, err := queueSuccessor(other, "/lock")
		check(t, err, nil)
		grant := fmt.Appendf(nil, `{"recipe":"lock","node":%q}`, waiter)
		_, err = other.Multi(&zk.DeleteRequest{Path: holder, Version: -1}, &zk.SetDataRequest{Path: "/lock", Data: grant, Version: -1})
		check(t, err, nil)
		check(t, <-result, nil)
		holder = successor
		prolongContention(lock)
		return sent.reset(0, nil)
	})
	if r := readRecord(t, lock); r.holder() != path.Base(holder) {
		t.Errorf("got %s", r.encode())
	}
	// A contender that has expected to wait reads the record after all.
	check(t, other.Delete(holder, -1), nil)
	check(t, lock.Run(background, nothing), nil)
}

// prolongContention makes the last release count as recent, however slow the machine is.
func prolongContention(lock *Lock) {
	all := &lock.target.session.lines
	all.mutex.Lock()
	defer all.mutex.Unlock()
	if l := all.idle[lineKey{"/lock", recipeLock}]; l != nil && l.contendedUntil != 0 {
		l.contendedUntil += time.Hour
	}
}

func TestAHolderThatWritesItsOwnGrantFindsALateSuccessor(t *testing.T) {
	conn, other, sent := connectTraced(t)
	checkAtBest(t, "next", func(number int) string {
		node := create(t, other, fmt.Sprint("/lock", number), "", zk.FlagPersistent)
		sent.reset(0, func() { _, _ = queueSuccessor(other, node) })
		lock := NewLock(conn, node)
		check(t, lock.Run(background, nothing), nil)
		r, err := lock.target.parse(conn.Get(node))
		check(t, err, nil)
		return field[string](r, "holderIdentity")
	})
}
