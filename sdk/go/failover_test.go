package quorate

// Leaving a silent server, and staying on one that is not silent.

import (
	"context"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

// movesIn returns when the rule leaves a server that is silent from time 0, with a timeout of 160.
func movesIn(change func(*observation)) (moves []time.Duration) {
	var rule silence
	for at := time.Duration(0); at < 300; at++ {
		o := observation{at: at, timeout: 160, isStalled: true, otherServes: true}
		change(&o)
		if at = o.at; rule.observe(o) == stepLeave {
			moves = append(moves, at)
		}
	}
	return moves
}

func TestOnlyASilentServerIsLeft(t *testing.T) {
	for _, it := range []struct {
		why    string
		change func(*observation)
		want   []time.Duration
	}{
		{"useless moves back off", func(*observation) {}, []time.Duration{40, 80, 131, 222}},
		{"a confirmation ends the back-off", func(o *observation) { o.confirmedAt = o.at / 90; o.isStalled = o.at < 150 }, []time.Duration{40, 80, 120}},
		{"bytes arrive", func(o *observation) { o.isStalled = o.at%39 != 0 }, nil},
		{"no other serves", func(o *observation) { o.otherServes = false }, nil},
		{"all are slow", func(o *observation) { o.currentResponds = true }, nil},
		{"all resume", func(o *observation) { o.otherServes, o.currentResponds = o.at > 50, o.at > 58 }, nil},
		{"this process pauses", func(o *observation) {
			if o.at == 35 {
				o.at = 270
			}
		}, nil},
	} {
		if got := movesIn(it.change); !slices.Equal(got, it.want) {
			t.Errorf("%s: got %v", it.why, got)
		}
	}
}

func TestProbesAreClassified(t *testing.T) {
	for reply, want := range map[string]bool{
		"Zookeeper version: 3\n":                                      true,
		"srvr is not executed because it is not in the whitelist.\n":  true,
		"This ZooKeeper instance is not currently serving requests\n": false,
		"Zookeeper version: 3\nMode: follower\nLeader: unknown\n":     false,
		"": false,
	} {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			_, _ = server.Read(make([]byte, 4))
			_, _ = io.WriteString(server, reply)
		}()
		isServing, err := probe(background, func(string, string, time.Duration) (net.Conn, error) { return client, nil }, "", 0)
		if isServing != want || isClosedByPeer(err) != (reply == "") {
			t.Errorf("%q: got %v, %v", reply, isServing, err)
		}
	}
}

func TestPartOfAResponseIsProgress(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err, nil)
	defer listener.Close()
	transport := transportOf(connect(t, []string{listener.Addr().String()}))
	server, err := listener.Accept()
	check(t, err, nil)
	defer server.Close()
	eventually(func() bool { return transport.pending().isHandshake })
	before := transport.pending()
	_, _ = server.Write([]byte{0})
	eventually(func() bool { return transport.pending() != before })
	if transport.drop(before, 0) {
		t.Error("dropped a socket on which bytes arrive")
	}
}

// connectByLinks connects through three addresses that can be frozen separately.
func connectByLinks(t *testing.T, timeout time.Duration, prepare func(*quoratetest.Link)) (*zk.Conn, map[string]*quoratetest.Link) {
	t.Parallel()
	ensemble, links := quoratetest.Config{Servers: 1}.Start(t), map[string]*quoratetest.Link{}
	var servers []string
	for range 3 {
		link := ensemble.Link()
		prepare(link)
		links[link.Servers[0]], servers = link, append(servers, link.Servers[0])
	}
	conn, _, err := zk.Connect(servers, timeout, zk.WithLogInfo(false))
	check(t, err, nil)
	t.Cleanup(conn.Close)
	return conn, links
}

func TestAHolderMovesToTheServerThatAnswers(t *testing.T) {
	conn, links := connectByLinks(t, 16*time.Second, func(*quoratetest.Link) {})
	lines, logger := captureLog()
	check(t, NewLock(conn, "/lock", logger).Run(background, func(ctx context.Context, _ int64) error {
		hosts := *transportOf(conn).hosts
		next, _ := hosts.Next()
		hosts.Next()
		current, _ := hosts.Next()
		links[next].Freeze()
		links[current].Freeze()
		eventually(func() bool { _, err := conn.Sync("/"); return err == nil || ctx.Err() != nil })
		return ctx.Err()
	}), nil)
	if <-lines; len(lines) > 0 {
		t.Errorf("moved twice: %s", <-lines)
	}
}

func TestATryLeavesAHandshakeThatHangs(t *testing.T) {
	conn, links := connectByLinks(t, 40*time.Second, (*quoratetest.Link).Freeze)
	eventually(func() bool { return conn.State() == zk.StateConnected })
	for server, link := range links {
		if server != conn.Server() {
			link.Heal()
		}
	}
	check(t, NewLock(conn, "/lock").TryRun(background, 0, nothing), nil)
}

func TestLeavingCanBeSwitchedOff(t *testing.T) {
	conn, links := connectByLinks(t, 6*time.Second, func(*quoratetest.Link) {})
	lines, logger := captureLog()
	check(t, NewLock(conn, "/earlier", logger).Run(background, nothing), nil)
	_ = NewLock(conn, "/lock", logger, WithLeaveSilentServer(false)).Run(background, func(context.Context, int64) error {
		silent := conn.Server()
		links[silent].Freeze()
		eventually(func() bool { _, err := conn.Sync("/"); return err == nil })
		for len(lines) > 0 {
			if line := <-lines; strings.Contains(line, silent) {
				t.Error(line)
			}
		}
		return nil
	})
}
