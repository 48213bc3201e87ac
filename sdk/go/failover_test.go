package quorate

// Leaving a silent server, and staying on one that is not silent.

import (
	"context"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

func TestSlowWritesPreventAMoveOnlyThroughOneAddress(t *testing.T) {
	dial := func(_, address string, _ time.Duration) (net.Conn, error) {
		if address == "hung" {
			return nil, context.DeadlineExceeded
		}
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			_, _ = server.Read(make([]byte, 4))
			_, _ = io.WriteString(server, "Mode: follower\nWrites: slow\n")
		}()
		return client, nil
	}
	for current, isSingle := range map[string]bool{"slow": true, "hung": false} {
		round := startProbes(dial, current, []string{current, "slow"}, 0, time.Minute)
		eventually(func() bool { return round.currentResponds.Load() || round.serving.Load() != nil })
		if round.cancel(); round.currentResponds.Load() != isSingle {
			t.Errorf("on %s, the current server responds: %v", current, !isSingle)
		}
	}
}

func TestProbesAreClassified(t *testing.T) {
	for reply, want := range map[string]bool{
		"Zookeeper version: 3\n": true,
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
		got, err := probe(background, func(string, string, time.Duration) (net.Conn, error) { return client, nil }, "", 0)
		if isServing(got) != want || isClosedByPeer(err) != (reply == "") {
			t.Errorf("%q: got %v, %v", reply, got, err)
		}
	}
}

func TestPartOfAResponseIsProgress(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err, nil)
	defer listener.Close()
	transport, err := privateTransportOf(connect(t, []string{listener.Addr().String()}))
	check(t, err, nil)
	server, err := listener.Accept()
	check(t, err, nil)
	defer server.Close()
	eventually(func() bool { return transport.pending().isHandshake })
	before := transport.pending()
	_, _ = server.Write([]byte{0})
	eventually(func() bool { return transport.pending() != before })
	if transport.leave(before, nil, "") {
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
		transport, err := privateTransportOf(conn)
		check(t, err, nil)
		hosts := *transport.hosts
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

func TestAHolderBehindOneAddressLeavesASilentServer(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Start(t)
	for name, open := range map[string]func(*testing.T, string) *zk.Conn{
		"Connect": func(t *testing.T, address string) *zk.Conn {
			return mustConnect(t, WithServers(address), WithSessionTimeout(16*time.Second))
		},
		"zk.Connect": func(t *testing.T, address string) *zk.Conn {
			conn, _, err := zk.Connect([]string{address}, 16*time.Second, zk.WithLogInfo(false))
			check(t, err, nil)
			t.Cleanup(conn.Close)
			return conn
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			link := ensemble.Link()
			var turn atomic.Int64
			listener := listen(t, "127.0.0.1:0")
			go relay(listener, func() string {
				// With two servers, the first move returns to the silent one.
				return []string{ensemble.Servers[1], link.Servers[0]}[turn.Add(1)%2]
			})
			conn := open(t, listener.Addr().String())
			check(t, NewLock(conn, "/"+name).Run(background, func(ctx context.Context, _ int64) error {
				link.Freeze()
				eventually(func() bool { _, err := conn.Sync("/"); return err == nil || ctx.Err() != nil })
				return ctx.Err()
			}), nil)
		})
	}
}

func TestASocketKnowsWhetherAResponseIsDue(t *testing.T) {
	near, far := net.Pipe()
	defer far.Close()
	s := &socket{Conn: near, due: 1}
	event, response := frameOf(xidEvent, int64(0), int32(0), int32(1)), frameOf(int32(1), int64(0), int32(0))
	for _, next := range append(event, response...) {
		before := s.pending()
		if s.follow([]byte{next}); before == (pending{}) || before == s.pending() {
			t.Fatalf("got %v, then %v", before, s.pending())
		}
	}
	if s.pending() != (pending{}) {
		t.Error("a response is still due")
	}
}
