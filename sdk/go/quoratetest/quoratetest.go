// Package quoratetest provides a local ensemble for tests, with injectable faults. It runs `quorate dev`.
package quoratetest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/sdk/go/internal/endedtests"
)

const limit = 2 * time.Minute

// Config describes an ensemble.
type Config struct {
	// Servers defaults to 3.
	Servers int
	// Binary is the path of quorate. It defaults to QUORATE_BIN, or else the one on PATH.
	Binary string
}

// An Ensemble is a set of servers on free ports with temporary data. A method that fails ends the test, so call it
// from the test's goroutine.
type Ensemble struct {
	// Servers are the addresses for quorate.WithServers or zk.Connect.
	Servers []string
	t       testing.TB
	control string
}

type response struct {
	ID               int
	Connect, Control string
}

// Start starts three servers, which end with the test.
func Start(t testing.TB) *Ensemble {
	t.Helper()
	return Config{}.Start(t)
}

// Start starts the servers, which end with the test.
func (c Config) Start(t testing.TB) *Ensemble {
	t.Helper()
	command := exec.Command(cmp.Or(c.Binary, os.Getenv("QUORATE_BIN"), "quorate"), "dev", "--servers",
		strconv.Itoa(cmp.Or(c.Servers, 3)), "--client-port", "0", "--json", "--control", "--exit-with-parent")
	var log bytes.Buffer
	command.Stderr, command.WaitDelay = &log, time.Second
	output, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		t.Fatalf("cannot start quorate: %v; put it on PATH, or set QUORATE_BIN", err)
	}
	terminate := func() { _ = command.Process.Signal(syscall.SIGTERM) }
	t.Cleanup(func() {
		endedtests.Count.Add(1)
		terminate()
		_ = command.Wait()
		if t.Failed() && log.Len() > 0 {
			t.Logf("quorate dev:\n%s", &log)
		}
	})
	defer time.AfterFunc(limit, terminate).Stop()
	var started response
	if err := json.NewDecoder(output).Decode(&started); err != nil {
		t.Fatalf("%s did not start: %v", command, err)
	}
	return &Ensemble{strings.Split(started.Connect, ","), t, started.Control}
}

// Link creates a proxy for one client.
func (e *Ensemble) Link() *Link {
	e.t.Helper()
	created := e.post("/links")
	return &Link{strings.Split(created.Connect, ","), e, created.ID}
}

// Expire ends a session, such as conn.SessionID().
func (e *Ensemble) Expire(sessionID int64) { e.post("/sessions/%d/expire", sessionID) }

// KillLeader kills the leader, which stays down, and returns its server ID.
func (e *Ensemble) KillLeader() int { return e.post("/leader/kill").ID }

// Restart starts a killed server again.
func (e *Ensemble) Restart(serverID int) { e.post("/servers/%d/restart", serverID) }

func (e *Ensemble) post(format string, arguments ...any) (result response) {
	e.t.Helper()
	path := fmt.Sprintf(format, arguments...)
	client := http.Client{Timeout: limit, Transport: &http.Transport{DisableKeepAlives: true}}
	answer, err := client.Post(e.control+path, "", nil)
	if err != nil {
		e.t.Fatalf("cannot reach quorate dev: %v", err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode >= 300 || json.Unmarshal(body, &result) != nil {
		e.t.Fatalf("quorate dev rejected %s: %s", path, body)
	}
	return result
}

// A Link is a client's network path to the ensemble.
type Link struct {
	// Servers are the addresses for quorate.WithServers or zk.Connect.
	Servers  []string
	ensemble *Ensemble
	id       int
}

// Cut closes the connections, and refuses new ones.
func (l *Link) Cut() { l.ensemble.post("/links/%d/cut", l.id) }

// Freeze passes no data, and closes nothing.
func (l *Link) Freeze() { l.ensemble.post("/links/%d/freeze", l.id) }

// Heal ends a cut or a freeze.
func (l *Link) Heal() { l.ensemble.post("/links/%d/heal", l.id) }
