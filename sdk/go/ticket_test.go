//go:build unix

package quorate

// Takeover with a ticket file. Each owner is a copy of the test binary.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

// ownTicket is the main function of an owner, whose arguments are a server, the file, and any command to start as a child.
// It prints whether it got the lock without waiting.
func ownTicket() {
	conn, err := Connect(background, withVariables(), WithServers(os.Args[1]), WithTicketFile(os.Args[2]), WithSessionTimeout(40*time.Second))
	if err == nil && len(os.Args) > 3 {
		child := exec.Command(os.Args[3])
		child.Stdin = os.Stdin
		err = child.Start()
	}
	if err == nil {
		err = NewLock(conn, "/lock").TryRun(background, 0, func(context.Context, int64) error {
			fmt.Println("holding")
			_, err := io.Copy(io.Discard, os.Stdin)
			return err
		})
	}
	fmt.Println(err)
	os.Exit(0)
}

func startOwner(t *testing.T, want string, arguments ...string) holder {
	t.Helper()
	h := startHolder(t, arguments, "ticket")
	if !strings.Contains(h.stdout.Text(), want) {
		t.Fatalf("got %q, want %q", h.stdout.Text(), want)
	}
	return h
}

// kill leaves the input open, unlike Wait.
func (h holder) kill(t *testing.T) {
	check(t, h.Process.Kill(), nil)
	_, _ = h.Process.Wait()
}

func startWithTicket(t *testing.T) (ensemble *quoratetest.Ensemble, server, file string) {
	t.Parallel()
	ensemble = quoratetest.Config{Servers: 1}.Start(t)
	return ensemble, ensemble.Servers[0], filepath.Join(t.TempDir(), "ticket")
}

func TestOnlyADeadOwnerIsTakenOver(t *testing.T) {
	_, server, file := startWithTicket(t)
	closeSession := []string{"sessions", "close", "--server", server, "--ticket-file", file}
	owner := startOwner(t, "holding", server, file)
	if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v, %v", info, err)
	}
	check(t, owner.Process.Signal(syscall.SIGSTOP), nil)
	startOwner(t, ErrTicketInUse.Error(), server, file)
	if output, _ := runQuorate(closeSession...); !strings.Contains(output, "still running") {
		t.Errorf("got %s", output)
	}
	owner.kill(t)
	startOwner(t, "holding", server, file).kill(t)
	if output := mustQuorate(t, closeSession...); !strings.Contains(output, "closed session") {
		t.Errorf("got %s", output)
	}
	check(t, NewLock(connect(t, []string{server}), "/lock").TryRun(background, 0, nothing), nil)
}

func TestATakeoverRecordsItsCause(t *testing.T) {
	_, server, file := startWithTicket(t)
	owner, lock := startOwner(t, "holding", server, file), NewLock(connect(t, []string{server}), "/lock")
	eventually(func() bool { return readRecord(t, lock).holder() != "" })
	before := readRecord(t, lock)
	owner.kill(t)
	awaitChildren(mustConnect(t, WithServers(server), WithTicketFile(file)), 0)
	if r := readRecord(t, lock); field[tenureNotes](r, "tenure").Cause != "killed" || r.token() != before.token() {
		t.Errorf("got %s", r.encode())
	}
}

func TestATakeoverAfterAnOutageClosesBothSessions(t *testing.T) {
	ensemble, server, file := startWithTicket(t)
	ownerLink, link := ensemble.Link(), ensemble.Link()
	owner := connectWithDefaults(t, WithServers(ownerLink.Servers...), WithTicketFile(file))
	create(t, owner, "/held", "", zk.FlagEphemeral)
	check(t, errorOf(NewPeriodicJob(owner, "/job").RunOnceFor(background, "1", func(context.Context, JobRun) error {
		// Copies of the files and a client that cannot reconnect stand for a dead process.
		ownerLink.Cut()
		defer ownerLink.Heal()
		for _, suffix := range []string{"", jobTicketSuffix} {
			check(t, os.Link(file+suffix, file+"-copy"+suffix), nil)
		}
		check(t, os.WriteFile(file+"-copy.lock", nil, 0o600), nil)
		link.Cut()
		mustConnect(t, WithServers(link.Servers...), WithTicketFile(file+"-copy"), WithSessionTimeout(time.Second))
		link.Heal()
		other, begun := connect(t, []string{server}), time.Now()
		eventually(func() bool {
			names, _, _ := other.Children("/job/lock")
			isHeld, _, _ := other.Exists("/held")
			return len(names) == 0 && !isHeld
		})
		if time.Since(begun) > jobTimeout/2 {
			t.Error("the session had to expire")
		}
		return nil
	})), nil)
}

func TestACopiedJobTicketIsNotTrustedAtTheNextStartEither(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ticket")
	check(t, os.WriteFile(file+jobTicketSuffix, []byte(ticket{session: 5}.encode()), 0o600), nil)
	for range 2 {
		claimed, orphans, err := claimTicketFile(file)
		if claimed.release(); err != nil || len(orphans) > 0 {
			t.Errorf("got %v, %v", orphans, err)
		}
	}
}

func TestATakeoverLogsIn(t *testing.T) {
	t.Setenv("SERVER_JVMFLAGS", "-Dzookeeper.enforce.auth.enabled=true -Dzookeeper.enforce.auth.schemes=digest")
	server, file := quoratetest.Config{Servers: 1}.Start(t).Servers[0], filepath.Join(t.TempDir(), "ticket")
	login := withVariables("QUORATE_SERVER", server, "QUORATE_AUTH", "digest:user:password")
	link := listen(t, "127.0.0.1:0")
	go relay(link, func() string { return server })
	_, err := Connect(background, withVariables(), WithServers(server))
	checkMessage(t, err, "QUORATE_AUTH")
	owner := mustConnect(t, login, WithServers(link.Addr().String()), WithTicketFile(file))
	_, err = owner.Create("/held", nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll))
	check(t, err, nil)
	// A copy of the file and a client that cannot reconnect stand for a dead process.
	check(t, errors.Join(os.Link(file, file+"-copy"), os.WriteFile(file+"-copy.lock", nil, 0o600), link.Close()), nil)
	successor := mustConnect(t, login, WithTicketFile(file+"-copy"))
	if exists, _, err := successor.Exists("/held"); exists || err != nil {
		t.Errorf("got %v, %v", exists, err)
	}
}

func TestAnOwnerWhoseChildLivesIsNotTakenOver(t *testing.T) {
	_, server, file := startWithTicket(t)
	owner := startOwner(t, "holding", server, file, "cat")
	defer owner.input.Close()
	owner.kill(t)
	startOwner(t, ErrNotAcquired.Error(), server, file)
}

func TestAnOwnerIsNotTakenOverThroughALinkToItsTicket(t *testing.T) {
	_, server, file := startWithTicket(t)
	owner := startOwner(t, "holding", server, file)
	defer owner.input.Close()
	check(t, os.Symlink(file, file+"-link"), nil)
	startOwner(t, ErrNotAcquired.Error(), server, file+"-link")
}

func TestAnOwnerWithOnlyAnFcntlLockIsNotTakenOver(t *testing.T) {
	_, server, file := startWithTicket(t)
	lockFile, err := os.Create(file + ".lock")
	check(t, err, nil)
	defer lockFile.Close()
	check(t, syscall.FcntlFlock(lockFile.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK}), nil)
	startOwner(t, ErrTicketInUse.Error(), server, file)
}

func TestAUselessTicketIsReplacedAndFollowsNewSessions(t *testing.T) {
	ensemble, server, file := startWithTicket(t)
	for at, text := range []string{"damaged", "fcntl:" + ticket{session: -5}.encode()} {
		file := fmt.Sprint(file, at)
		check(t, errors.Join(os.WriteFile(file, []byte(text), 0o600), os.WriteFile(file+".lock", nil, 0o600)), nil)
		conn := mustConnect(t, WithServers(server), WithTicketFile(file))
		first := conn.SessionID()
		ensemble.Expire(first)
		eventually(func() bool { id := conn.SessionID(); return id != first && id != 0 })
		if saved, _ := os.ReadFile(file); parseTicket(string(saved)).session != conn.SessionID() || (parseTicket(text).session == -5) != (at == 1) {
			t.Errorf("got %s", saved)
		}
	}
}
