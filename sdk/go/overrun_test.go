//go:build unix

package quorate

// Work that outlives its lease ends its process, and healthy work does not. Each holder is a copy of the test binary.

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

const holderTimeout = 10 * time.Second

// The exit codes of a holder whose Run has returned.
const hasSucceeded, hasFailed = 0, 3

func TestMain(m *testing.M) {
	kind := os.Getenv("HOLDER")
	if kind == "" {
		os.Exit(m.Run())
	} else if kind == "ticket" {
		ownTicket()
	}
	conn, _, _ := zk.Connect(os.Args[1:], holderTimeout, zk.WithLogInfo(false))
	options := map[string][]Option{"explicit": {WithExitOnOverrun()}, "opt-out": {WithExitOnOverrun(false)}}[kind]
	if NewLock(conn, "/lock", options...).Run(background, func(ctx context.Context, _ int64) error {
		fmt.Println("started")
		if cleanUp, err := time.ParseDuration(kind); err == nil {
			<-ctx.Done()
			fmt.Println("signalled")
			_, _ = io.Copy(io.Discard, os.Stdin)
			time.Sleep(cleanUp)
			return nil
		}
		for input := bufio.NewScanner(os.Stdin); input.Scan(); {
			// A grant shows that the session is confirmed.
			fmt.Println(NewLock(conn, "/probe").Run(ctx, nothing))
		}
		return nil
	}) != nil {
		os.Exit(hasFailed)
	}
	os.Exit(hasSucceeded)
}

type holder struct {
	*exec.Cmd
	input          io.WriteCloser
	stdout, stderr *bufio.Scanner
}

// startHolder returns once the work has started. If kind is a duration, the work awaits its stop signal and the end of
// its input, and then cleans up for that time. Otherwise, it answers each line of its input once its session is confirmed.
func startHolder(t *testing.T, servers []string, kind string) holder {
	command := exec.Command(os.Args[0], servers...)
	command.Env = append(os.Environ(), "HOLDER="+kind)
	input, _ := command.StdinPipe()
	stdout, _ := command.StdoutPipe()
	stderr, _ := command.StderrPipe()
	check(t, command.Start(), nil)
	t.Cleanup(func() { _ = command.Process.Kill() })
	h := holder{command, input, bufio.NewScanner(stdout), bufio.NewScanner(stderr)}
	if !h.stdout.Scan() {
		t.Fatal("the work has not started")
	}
	return h
}

func (h holder) awaitReport(t *testing.T) {
	for h.stderr.Scan() {
		if strings.Contains(h.stderr.Text(), "/lock") {
			return
		}
	}
	t.Error("standard error does not name the lock")
}

func (h holder) checkExit(t *testing.T, want int) {
	t.Helper()
	for h.stderr.Scan() {
		t.Log(h.stderr.Text())
	}
	if _ = h.Wait(); h.ProcessState.ExitCode() != want {
		t.Errorf("got %v, want exit code %d", h.ProcessState, want)
	}
}

func startWithHolder(t *testing.T, kind string) (*zk.Conn, holder) {
	t.Parallel()
	servers := quoratetest.Config{Servers: 1}.Start(t).Servers
	return connect(t, servers), startHolder(t, servers, kind)
}

func TestWorkThatIgnoresTheSignalEndsItsProcessUnlessItOptsOut(t *testing.T) {
	t.Parallel()
	for kind, want := range map[string]int{"default": exitCode, "explicit": exitCode, "opt-out": hasFailed} {
		t.Run(kind, func(t *testing.T) {
			conn, h := startWithHolder(t, kind)
			check(t, conn.Delete("/lock/"+awaitChildren(conn, 1)[0], -1), nil)
			if h.awaitReport(t); want != exitCode {
				check(t, h.input.Close(), nil)
			}
			h.checkExit(t, want)
		})
	}
}

func TestAHolderThatResumesFromAPauseHasTimeToStop(t *testing.T) {
	t.Parallel()
	for name, isCleaningUp := range map[string]bool{"working": false, "cleaning up": true} {
		t.Run(name, func(t *testing.T) {
			conn, h := startWithHolder(t, (holderTimeout / 10).String())
			if isCleaningUp {
				revoke(t, conn)
				h.stdout.Scan()
			}
			check(t, h.Process.Signal(syscall.SIGSTOP), nil)
			awaitChildren(conn, 0)
			check(t, h.input.Close(), nil)
			check(t, h.Process.Signal(syscall.SIGCONT), nil)
			h.checkExit(t, hasFailed)
		})
	}
}

func TestASlowCleanUpIsNoOverrunWhileTheLockIsHeld(t *testing.T) {
	conn, h := startWithHolder(t, (holderTimeout / 2).String())
	revoke(t, conn)
	check(t, h.input.Close(), nil)
	h.checkExit(t, hasSucceeded)
}

func TestWorkThatATestLeavesBehindDoesNotEndTheTestBinary(t *testing.T) {
	t.Parallel()
	lines, logger := captureLog()
	started, mayEnd := make(chan struct{}), make(chan struct{})
	defer close(mayEnd)
	if t.Run("leaky", func(t *testing.T) {
		conn, _, err := zk.Connect(quoratetest.Config{Servers: 1}.Start(t).Servers, holderTimeout, zk.WithLogInfo(false))
		check(t, err, nil)
		defer conn.Close()
		go NewLock(conn, "/lock", logger).Run(background, func(context.Context, int64) error {
			close(started)
			<-mayEnd
			return nil
		})
		<-started
	}) {
		eventually(func() bool { return strings.Contains(<-lines, "still running") })
	}
}

func TestARollingRestartEndsNoHolder(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Start(t)
	h := startHolder(t, ensemble.Servers, "default")
	for range 3 {
		ensemble.Restart(ensemble.KillLeader())
		fmt.Fprintln(h.input)
		h.stdout.Scan()
	}
	check(t, h.input.Close(), nil)
	h.checkExit(t, hasSucceeded)
}
