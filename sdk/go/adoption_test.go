package quorate

// Paths that other libraries and other locks share.

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-zookeeper/zk"
)

const sampleMark = "260f1c83b97241bf812f9c1234567890"

func TestAnElectionTakesTurnsWithThePlainLock(t *testing.T) {
	t.Run("default", func(t *testing.T) { takeTurns(t) })
	t.Run("selector", func(t *testing.T) { takeTurns(t, WithSelectorNames()) })
}

func takeTurns(t *testing.T, options ...Option) {
	conn := start(t)
	election := NewElection(conn, "/lock", append(options, WithIdentity("new"))...)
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

func TestOnlyAnExplicitNamingCanBeIgnored(t *testing.T) {
	const curator, marked = "_c_08fab4cc-d29a-44d7-968b-8433dc3bd4fc-", "_c_" + sampleMark + "-"
	for _, it := range []struct {
		other, pattern string
		isIgnored      bool
	}{
		{curator + "lock-", patternLock, false},
		{curator + "lock-", patternKazoo, true},
		{curator + "latch-", patternLock, true},
		{marked + "lock-", patternJavaRecipe, true},
		{marked + "latch-0000000000-lock-", patternJavaRecipe, false},
		{marked + "lock-", patternKazoo, false},
		{marked + "__lock__", patternLock, false},
		{"x-7-", patternLock, false},
		{"x-7-", patternKazoo, true},
	} {
		if other, _ := parseChild(it.other + "0000000001"); other.mayIgnore(it.pattern) != it.isIgnored || other.mayIgnore(patternDefault) {
			t.Errorf("%v does not hold", it)
		}
	}
}

func TestPlainKazooIsReportedOnce(t *testing.T) {
	conn := start(t)
	block(t, conn, sampleMark+patternKazoo)
	lines, logger := captureLog()
	check(t, NewLock(conn, "/lock", logger).TryRun(background, 0, nil), ErrNotAcquired)
	for range 2 {
		check(t, NewLock(conn, "/lock", logger, WithSelectorNames()).TryRun(background, 0, nil), ErrNotAcquired)
	}
	if len(lines) != 1 || !strings.Contains(<-lines, "WithSelectorNames") {
		t.Error("want one warning that names the option")
	}
}

func TestOnlyTheDefaultNameHasACompanion(t *testing.T) {
	conn := start(t)
	for want, option := range map[string]Option{
		`^_c_\w{32}-lock-\d{10} _c_\w{32}-kazoo-__lock__\d{10}$`: WithIdentity("default"),
		`^_c_\w{32}-lock-\d{10}$`:                                WithSelectorNames(),
		`^_c_\w{32}-__lock__\d{10}$`:                             WithKazooNames(),
	} {
		check(t, NewLock(conn, "/lock", option).Run(background, func(context.Context, int64) error {
			names, _, err := conn.Children("/lock")
			slices.SortFunc(names, func(a, b string) int { return strings.Compare(a[len(a)-10:], b[len(b)-10:]) })
			if !regexp.MustCompile(want).MatchString(strings.Join(names, " ")) {
				t.Errorf("got %v, want %s", names, want)
			}
			return err
		}), nil)
		awaitChildren(conn, 0)
	}
}

func TestACandidateJoinsAgainIfALatchWouldMisplaceIt(t *testing.T) {
	conn := start(t)
	election := NewElection(conn, "/lock")
	check(t, election.Run(background, nothing), nil)
	latch := create(t, conn, "/lock/latch-", "", zk.FlagEphemeralSequential)
	result := spawn(func() error { return election.Run(background, nothing) })
	eventually(func() bool {
		return strings.Contains(slices.Min(awaitChildren(conn, 2)), "-latch-"+latch[len(latch)-10:]+"-lock-")
	})
	check(t, errors.Join(conn.Delete(latch, -1), <-result, conn.Delete("/lock", -1)), nil)
	// The last key now exceeds every number.
	create(t, conn, "/lock", "", zk.FlagPersistent)
	check(t, election.Run(background, func(context.Context, int64) error {
		if name := awaitChildren(conn, 1)[0]; !strings.HasSuffix(name, "-latch-0000000000-lock-0000000002") {
			t.Errorf("got %s", name)
		}
		return nil
	}), nil)
}

func TestAWaiterJoinsAgainAndAHolderStopsIfOneZnodeOfItsPairIsDeleted(t *testing.T) {
	conn := start(t)
	for _, deletesCompanion := range []bool{false, true} {
		deleteOne := func() error {
			names, _, err := conn.Children("/lock")
			at := slices.IndexFunc(names, func(it string) bool { return it[0] == '_' && isCompanion(it) == deletesCompanion })
			return errors.Join(err, conn.Delete("/lock/"+names[at], -1))
		}
		unblock := block(t, conn, "lock-")
		result := spawn(func() error {
			return NewLock(conn, "/lock").Run(background, func(ctx context.Context, _ int64) error {
				if _, stat, _ := conn.Get("/lock"); stat.NumChildren != 2 || deleteOne() != nil {
					t.Error("the holder does not have exactly one pair")
				}
				return untilStopped(ctx)
			})
		})
		awaitChildren(conn, 2)
		check(t, deleteOne(), nil)
		unblock()
		check(t, <-result, ErrLost)
		awaitChildren(conn, 0)
		check(t, conn.Delete("/lock", -1), nil)
	}
}

func TestAdviceQuotesThePath(t *testing.T) {
	const path = "/it's a $lock; *"
	_, err := parseRecord(path, recipeLock, []byte("10.0.0.7"), 0, 0)
	command := strings.Split(err.Error(), "`")[1]
	words, err := exec.Command("sh", "-c", "printf '%s|' "+command).Output()
	if check(t, err, nil); string(words) != "quorate|set|"+path+"||" {
		t.Errorf("got %s", words)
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
