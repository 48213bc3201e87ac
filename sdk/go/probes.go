package quorate

// Asks servers whether they are serving, on connections of their own.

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

// balancerProbes is the number of probes through a single address, of which a balancer may send some to the silent server.
// A round after an odd number of moves has one more, so that a round robin cannot return the client there twice in a row.
const balancerProbes = 3

// probes is one round of concurrent probes.
type probes struct {
	servers         []string
	cancel          context.CancelFunc
	currentResponds atomic.Bool
	// serving is the first other server that has answered.
	serving atomic.Pointer[string]
}

func startProbes(dial zk.Dialer, current string, servers []string, moves int, limit time.Duration) *probes {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	round := &probes{servers: servers, cancel: cancel}
	isSingle := slices.Equal(slices.Compact(slices.Clone(servers)), []string{current})
	if isSingle {
		servers = slices.Repeat([]string{current}, balancerProbes+moves%2)
	} else if len(servers) > 0 && !slices.Contains(servers, current) {
		servers = append(slices.Clone(servers), current)
	}
	for _, server := range servers {
		go func() {
			reply, err := probe(ctx, dial, server, limit)
			isCurrent := server == current
			if isSingle {
				// A move cannot help if the server has no peers, or if every commit is slow.
				isCurrent = strings.Contains(reply, "Mode: standalone") || strings.Contains(reply, "Writes: slow")
			}
			switch {
			case !isCurrent && isServing(reply):
				round.serving.CompareAndSwap(nil, &server)
			case isCurrent && (isServing(reply) || isClosedByPeer(err)):
				// A server at its connection limit closes the probe, so it is not silent.
				round.currentResponds.Store(true)
			}
		}()
	}
	return round
}

// probe returns the server's response to srvr.
func probe(ctx context.Context, dial zk.Dialer, server string, limit time.Duration) (string, error) {
	socket, err := dial("tcp", server, limit)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = socket.Close() })
	if _, err := socket.Write([]byte("srvr")); err != nil {
		return "", err
	}
	reply, err := io.ReadAll(io.LimitReader(socket, 4096))
	if len(reply) == 0 {
		return "", cmp.Or(err, io.EOF)
	}
	return string(reply), nil
}

// isServing also accepts the response that the command is disabled.
func isServing(reply string) bool {
	signs := []string{"not currently serving", "Mode: read-only", "Leader: unknown"}
	return reply != "" && !slices.ContainsFunc(signs, func(sign string) bool { return strings.Contains(reply, sign) })
}

func isClosedByPeer(err error) bool {
	if failed, isNetwork := errors.AsType[*net.OpError](err); isNetwork && failed.Op != "dial" {
		return !failed.Timeout() && !errors.Is(err, net.ErrClosed)
	}
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
}
