package quorate

// Notices that a connection from zk.Connect is stranded on the servers' old addresses.
//
// go-zookeeper's default HostProvider resolves names once and discards them. Reverse DNS finds them again, which tells a move
// from an outage. Those names only decide liveness: following one could lead the client to another ensemble.

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
)

// unexplainedMax is how long a connection may lack a session if no name shows that its addresses are still valid.
const unexplainedMax = 5 * time.Minute

type addressWatch struct {
	once       sync.Once
	isStranded atomic.Bool
}

func (w *addressWatch) start(t *target) {
	if own, isOwn := t.session.transport.(*privateTransport); isOwn {
		if _, isDefault := (*own.hosts).(*zk.DNSHostProvider); isDefault {
			names := serverNames{net.DefaultResolver.LookupAddr, net.DefaultResolver.LookupHost, map[string][]string{}}
			w.once.Do(func() { go w.run(t, names) })
		}
	}
}

func (w *addressWatch) run(t *target, names serverNames) {
	s := t.session
	for connectedAt := now(); !isClosed(s.closed); await(s.closed, time.Second) {
		ip, _, _ := net.SplitHostPort(s.conn.Server())
		if names.learn(ip); s.isConnected() {
			connectedAt = now()
		}
		outage := now() - connectedAt
		isStranded := outage >= s.timeout() && names.isStranded(outage) && !s.isConnected()
		if wasStranded := w.isStranded.Swap(isStranded); isStranded && !wasStranded {
			t.log().Error("the servers' addresses may have changed, and zk.Connect resolves names only once: restart, and use quorate.Connect")
		}
	}
}

type serverNames struct {
	reverse, forward lookupFunc
	// byIP has the names that each address had when the client first used it.
	byIP map[string][]string
}

func (n serverNames) learn(ip string) {
	if _, isKnown := n.byIP[ip]; isKnown || ip == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookupLimit)
	defer cancel()
	names, _ := n.reverse(ctx, ip)
	n.byIP[ip] = slices.DeleteFunc(names, func(name string) bool {
		// A name such as ip-10-0-0-5 never moves, so it proves nothing.
		if strings.Contains(name, strings.ReplaceAll(ip, ".", "-")) {
			return true
		}
		found, _ := n.forward(ctx, name)
		return !slices.Contains(found, ip)
	})
}

// isStranded returns true if a name has moved to another address, or if none explains a long outage.
func (n serverNames) isStranded(outage time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), lookupLimit)
	defer cancel()
	isExplained := false
	for ip, names := range n.byIP {
		for _, name := range names {
			found, _ := n.forward(ctx, name)
			if len(found) > 0 && !slices.Contains(found, ip) {
				return true
			}
			isExplained = isExplained || len(found) > 0
		}
	}
	return !isExplained && outage >= unexplainedMax
}
