package quorate

// Moves a connection off a silent server while a lock is held, awaited or being released. silence.go decides when.

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/go-zookeeper/zk"
)

type failover struct {
	session    *session
	contenders atomic.Int64
	// latest is the lock whose logger reports a move.
	latest atomic.Pointer[target]
	armed  chan struct{}
}

func (f *failover) arm(t *target) {
	f.latest.Store(t)
	f.contenders.Add(1)
	notify(f.armed)
}

func (f *failover) disarm() { f.contenders.Add(-1) }

func (f *failover) run() {
	transport := transportOf(f.session.conn)
	var rule silence
	for f.session.await(f.armed, noLimit) {
		if transport == nil {
			f.latest.Load().log().Warn("a silent server will stop this connection's holders: use go-zookeeper v1.0.4")
			return
		}
		f.monitor(transport, &rule)
	}
}

// monitor applies the rule until no contender is left.
func (f *failover) monitor(transport *transport, rule *silence) {
	var previous pending
	round := &probes{cancel: func() {}}
	defer func() { round.cancel() }()
	for !await(f.session.closed, f.session.timeout()/100) && f.contenders.Load() > 0 {
		current, timeout, serving := transport.pending(), f.session.timeout(), round.serving.Load()
		switch rule.observe(observation{
			at: now(), timeout: timeout, confirmedAt: f.session.confirmedAt(),
			isStalled:       current == previous && current != pending{},
			currentResponds: round.currentResponds.Load(), otherServes: serving != nil,
		}) {
		case stepProbe:
			round.cancel()
			round = startProbes(*transport.dial, current.server, transport.servers(current), timeout/4)
		case stepLeave:
			if transport.drop(current, slices.Index(round.servers, *serving)) {
				f.latest.Load().log().Warn("leaving a silent server for one that responds", "server", current.server, "next", *serving)
			}
		}
		previous = current
	}
}

// probes is one round of concurrent probes.
type probes struct {
	servers         []string
	cancel          context.CancelFunc
	currentResponds atomic.Bool
	// serving is the first other server that has answered.
	serving atomic.Pointer[string]
}

func startProbes(dial zk.Dialer, current string, servers []string, limit time.Duration) *probes {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	round := &probes{servers: servers, cancel: cancel}
	others := slices.DeleteFunc(slices.Clone(servers), func(it string) bool { return it == current })
	if len(others) == 0 {
		return round
	}
	go func() {
		// A server at its connection limit closes the probe, so it is not silent.
		isServing, err := probe(ctx, dial, current, limit)
		round.currentResponds.Store(isServing || isClosedByPeer(err))
	}()
	for _, server := range others {
		go func() {
			if isServing, _ := probe(ctx, dial, server, limit); isServing {
				round.serving.CompareAndSwap(nil, &server)
			}
		}()
	}
	return round
}

// probe returns true if the server answers srvr, even if only to say that the command is disabled.
func probe(ctx context.Context, dial zk.Dialer, server string, limit time.Duration) (bool, error) {
	socket, err := dial("tcp", server, limit)
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = socket.Close() })
	if _, err := socket.Write([]byte("srvr")); err != nil {
		return false, err
	}
	reply, err := io.ReadAll(io.LimitReader(socket, 4096))
	if len(reply) == 0 {
		return false, cmp.Or(err, io.EOF)
	}
	signs := []string{"not currently serving", "Mode: read-only", "Leader: unknown"}
	return !slices.ContainsFunc(signs, func(sign string) bool { return strings.Contains(string(reply), sign) }), nil
}

func isClosedByPeer(err error) bool {
	var failed *net.OpError
	if errors.As(err, &failed) && failed.Op != "dial" {
		return !failed.Timeout() && !errors.Is(err, net.ErrClosed)
	}
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
}
