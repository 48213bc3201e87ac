package quorate

// The transport of a connection from Connect. It is the client's dialer, so it sees the handshakes and needs no private state.

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
)

type hookTransport struct {
	hosts    *hosts
	security *security
	// tickets is nil without a ticket file.
	tickets   *ticketFile
	requested time.Duration
	timeout   atomic.Int64
	socket    atomic.Pointer[socket]
	// done is closed with the connection.
	done      chan struct{}
	closeOnce sync.Once
	// started receives the outcome of the first session, or a failure that no retry can cure.
	started chan error

	mutex     sync.Mutex
	lastCause error
	// rejections has the addresses whose TLS handshake has failed for good.
	rejections map[string]bool
}

func (t *hookTransport) closed() <-chan struct{} { return t.done }

func (t *hookTransport) close() {
	t.closeOnce.Do(func() {
		close(t.done)
		t.tickets.release()
	})
}

func (t *hookTransport) negotiated() (time.Duration, bool) {
	timeout := time.Duration(t.timeout.Load())
	return timeout, timeout > 0
}

func (t *hookTransport) pending() pending {
	if s := t.socket.Load(); s != nil {
		return s.pending()
	}
	return pending{}
}

func (t *hookTransport) servers(pending) []string {
	addresses := t.hosts.resolve()
	return addresses[:min(len(addresses), serversMax)]
}

func (t *hookTransport) dialer() zk.Dialer { return t.open }

func (t *hookTransport) leave(p pending, _ []string, next string) bool {
	s := t.socket.Load()
	if s.pending() != p {
		return false
	}
	t.hosts.prefer(next)
	_ = s.Close()
	return true
}

// open leaves the TLS handshake to the first write, where a silent server is noticed.
func (t *hookTransport) open(network, address string, timeout time.Duration) (net.Conn, error) {
	host, err := t.hosts.nameOf(address)
	if err != nil {
		return nil, err
	}
	plain, err := net.DialTimeout(network, address, timeout)
	if err != nil {
		return nil, err
	}
	return t.security.wrap(plain, host), nil
}

// dial opens the client's own socket.
func (t *hookTransport) dial(network, address string, timeout time.Duration) (net.Conn, error) {
	// go-zookeeper does not close the socket on which it has learned of an expiry.
	if previous := t.socket.Swap(nil); previous != nil {
		_ = previous.Close()
	}
	conn, err := t.open(network, address, timeout)
	if err != nil {
		t.onFailure(address, err)
		return nil, err
	}
	s := newSocket(conn, address, t)
	t.socket.Store(s)
	return s, nil
}

// onHandshake runs before the client can use the session.
func (t *hookTransport) onHandshake(granted ticket, timeout time.Duration) {
	t.hosts.noteResponse(granted.session == 0)
	if granted.session != 0 {
		t.timeout.Store(int64(timeout))
		t.report(t.tickets.save(granted))
	}
}

func (t *hookTransport) onFailure(address string, err error) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if _, hasStarted := t.negotiated(); hasStarted {
		return
	}
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	if failed, isNetwork := errors.AsType[*net.OpError](err); isUntrusted || isNetwork && failed.Op == "remote error" {
		t.rejections[address] = true
		t.lastCause = fmt.Errorf("the TLS handshake with %s has failed: %w: check %s", address, err, t.security)
		if len(t.rejections) >= t.hosts.Len() {
			t.report(t.lastCause)
		}
	} else if len(t.rejections) == 0 {
		t.lastCause = err
	}
}

func (t *hookTransport) cause() error {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.lastCause
}

func (t *hookTransport) report(err error) {
	select {
	case t.started <- err:
	default:
	}
}
