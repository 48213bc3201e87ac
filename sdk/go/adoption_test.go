package quorate

// Paths that other libraries and other locks share.

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-zookeeper/zk"
)

const sampleMark = "260f1c83b97241bf812f9c1234567890"

func TestAnElectionTakesTurnsWithThePlainLock(t *testing.T) {
	conn := start(t)
	election := NewElection(conn, "/lock", WithSelectorNames(), WithIdentity("new"))
	checkLeader := func(want *Leader) {
		if got, err := election.Leader(background); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
	}
	checkLeader(nil)
	plain := zk.NewLock(conn, "/lock", zk.WorldACL(zk.PermAll))
	check(t, plain.LockWithData([]byte("old")), nil)
	again := spawn(func() error {
		awaitChildren(conn, 2)
		checkLeader(&Leader{Identity: "old"})
		return errors.Join(plain.Unlock(), plain.Lock())
	})
	check(t, election.Run(background, func(_ context.Context, token int64) error {
		awaitChildren(conn, 2)
		if checkLeader(&Leader{Identity: "new", Token: token}); len(again) > 0 {
			t.Error("the plain lock did not wait")
		}
		return nil
	}), nil)
	check(t, <-again, nil)
}

func TestAdviceNamesTheOption(t *testing.T) {
	const curator, marked = "_c_08fab4cc-d29a-44d7-968b-8433dc3bd4fc-", "_c_" + sampleMark + "-"
	for _, it := range []struct{ other, recipe, pattern, option string }{
		{curator + "lock-", recipeLock, patternLock, ""},
		{curator + "lock-", recipeLock, patternKazoo, "WithKazooNames"},
		{curator + "lock-", recipeElection, patternLatch, "WithSelectorNames"},
		{curator + "latch-", recipeElection, patternLock, "WithSelectorNames"},
		{marked + "lock-", recipeElection, patternLatch, "WithSelectorNames"},
		{marked + "lock-", recipeLock, patternJavaRecipe, "WithJavaRecipeNames"},
		{marked + "lock-", recipeLock, patternKazoo, ""},
		{marked + "__lock__", recipeLock, patternLock, ""},
		{"x-7-", recipeLock, patternLock, ""},
		{"x-7-", recipeLock, patternKazoo, "WithKazooNames"},
	} {
		other, _ := parseChild(it.other + "0000000001")
		if got := other.namingAdvice(it.recipe, it.pattern); !strings.Contains(got, it.option) || it.option == "" && got != "" {
			t.Errorf("%v: got %q", it, got)
		}
	}
}

func TestPlainKazooIsReportedOnce(t *testing.T) {
	conn := start(t)
	block(t, conn, sampleMark+patternKazoo)
	lines, logger := captureLog()
	for range 2 {
		check(t, NewLock(conn, "/lock", logger).TryRun(background, 0, nil), ErrNotAcquired)
	}
	if len(lines) != 1 || !strings.Contains(<-lines, "WithKazooNames") {
		t.Error("want one warning that names the option")
	}
}

func TestJavaRecipeNamesHaveTheSession(t *testing.T) {
	conn := start(t)
	check(t, NewLock(conn, "/lock", WithJavaRecipeNames()).Run(background, func(ctx context.Context, _ int64) error {
		if name := awaitChildren(conn, 1)[0]; !strings.HasSuffix(name, fmt.Sprintf("-x-%d-0000000000", conn.SessionID())) {
			t.Errorf("got %s", name)
		}
		return NewLock(conn, "/lock").TryRun(ctx, 0, nil)
	}), ErrNotAcquired)
}

func TestANestedLockIsNotASemaphoreHolder(t *testing.T) {
	conn := start(t)
	for _, node := range []string{"/lock/" + sampleMark, "/lock/0000000000", "/lock", "/lock"} {
		check(t, NewLock(conn, node).TryRun(background, 0, nothing), nil)
	}
	create(t, conn, "/lock/"+strings.Repeat("a", markDigits), "", zk.FlagEphemeral)
	check(t, NewLock(conn, "/lock").Run(background, nil), ErrIncompatiblePath)
	awaitChildren(conn, 3)
}

func TestUnknownDataStaysUntilItIsCleared(t *testing.T) {
	conn := start(t)
	create(t, conn, "/lock", "10.0.0.7", zk.FlagPersistent)
	err := NewLock(conn, "/lock").Run(background, nil)
	if check(t, err, ErrIncompatiblePath); !strings.Contains(err.Error(), "quorate set /lock ''") {
		t.Errorf("got %v", err)
	}
	_, err = conn.Set("/lock", nil, 0)
	check(t, errors.Join(err, NewLock(conn, "/lock").Run(background, nothing)), nil)
}

// The servers take up to a minute to delete a container, so this test does it for them.
func TestAnIdleLockIsAContainerWhoseTokensSurviveIt(t *testing.T) {
	const opCreateContainer = 19
	var containers atomic.Int32
	conn := connectHooked(t, hookedSocket{onRead: func([]byte) error { return nil }, onWrite: func(data []byte) {
		if binary.BigEndian.Uint32(data[8:]) == opCreateContainer {
			containers.Add(1)
		}
	}})
	var last int64
	for _, options := range [][]Option{nil, {WithDeleteWhenIdle()}, {WithDeleteWhenIdle()}} {
		check(t, NewLock(conn, "/orders/17", options...).Run(background, func(_ context.Context, token int64) error {
			if count := containers.Swap(0); token <= last || int(count) != len(options) {
				t.Errorf("got token %d after %d, and %d containers", token, last, count)
			}
			last = token
			return nil
		}), nil)
		check(t, conn.Delete("/orders/17", -1), nil)
	}
	if NewElection(conn, "/a", WithDeleteWhenIdle()).Run(background, nothing) == nil ||
		NewLock(conn, "/b", WithDeleteWhenIdle(), WithKazooNames()).Run(background, nothing) == nil {
		t.Error("conflicting options were accepted")
	}
}
