package quorate

// The transport of a connection from Connect. It is the client's dialer, so it sees the handshakes and needs no private state.

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
)

// handshakesMax is how many sockets may get a session but no response before that is taken for a missing login.
const handshakesMax = 3

type hookTransport struct {
	hosts    *hosts
	security *security
	// tickets is nil without a ticket file.
	tickets      *ticketFile
	ticketSuffix string
	// jobs is nil if jobs use this connection.
	jobs                *jobSession
	requested           time.Duration
	timeout, handshakes atomic.Int64
	socket              atomic.Pointer[socket]
	// done is closed with the connection.
	done      chan struct{}
	closeOnce sync.Once
	// failed is cancelled by the first failure that no retry can cure.
	failed context.Context
	fail   context.CancelCauseFunc

	mutex     sync.Mutex
	lastCause error
	// rejections has the addresses whose handshake has failed for good, before the first session.
	rejections map[string]bool
}

func newHookTransport(lookup lookupFunc, security *security, timeout time.Duration) *hookTransport {
	t := &hookTransport{hosts: &hosts{lookup: lookup}, security: security, requested: timeout, done: make(chan struct{}), rejections: map[string]bool{}}
	t.failed, t.fail = context.WithCancelCause(context.Background())
	return t
}

// connect starts the client and its heartbeat. It does not wait for a server.
func (t *hookTransport) connect(servers []string, options func(*zk.Conn)) (*session, error) {
	openedAt := now()
	conn, events, err := zk.Connect(servers, t.requested, zk.WithLogInfo(false), options, zk.WithDialer(t.dial), zk.WithHostProvider(t.hosts))
	if err != nil {
		t.close()
		return nil, err
	}
	go func() {
		for range events {
		}
		t.close()
	}()
	registry.Lock()
	defer registry.Unlock()
	return startSession(conn, t, t.requested, openedAt), nil
}

// logFailure reports a failure that comes too late for Connect to return it.
func (t *hookTransport) logFailure() {
	context.AfterFunc(t.failed, func() { slog.Error("the connection has a bad setting", "error", context.Cause(t.failed)) })
}

func (t *hookTransport) closed() <-chan struct{} { return t.done }

func (t *hookTransport) close() {
	t.closeOnce.Do(func() {
		close(t.done)
		t.jobs.close()
		if t.ticketSuffix == "" {
			t.tickets.release()
		}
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
	if s == nil || s.pending() != p {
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
		t.handshakes.Add(1)
		if err := t.tickets.save(t.ticketSuffix, granted); err != nil {
			t.fail(err)
		}
		t.mutex.Lock()
		defer t.mutex.Unlock()
		t.lastCause = nil
		clear(t.rejections)
	}
}

// onLogin runs before the program's AddAuth returns.
func (t *hookTransport) onLogin(it login) {
	if t.security.addLogin(it) {
		t.jobs.reconnect()
	}
}

func (t *hookTransport) onFailure(address string, err error) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, isNotTLS := errors.AsType[tls.RecordHeaderError](err)
	failed, isNetwork := errors.AsType[*net.OpError](err)
	isRejected := isUntrusted || isNotTLS || isNetwork && failed.Op == "remote error"
	if isRejected {
		err = fmt.Errorf("the TLS handshake with %s has failed: %w: check %s", address, err, t.security)
	}
	if t.handshakes.Load() == 0 && (isRejected || errors.Is(err, errNotZooKeeper)) {
		t.rejections[address], t.lastCause = true, err
		if len(t.rejections) >= t.hosts.Len() {
			t.fail(err)
		}
	} else if len(t.rejections) == 0 {
		t.lastCause = err
	}
}

func (t *hookTransport) cause() error {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return cmp.Or(t.lastCause, errNoResponse)
}

// diagnose explains why a new connection has no response yet. The result is ErrUnavailable unless a setting is to blame.
func (t *hookTransport) diagnose() error {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	switch {
	case len(t.rejections) > 0:
		return t.lastCause
	case t.handshakes.Load() >= handshakesMax:
		return errors.New("the servers grant a session, but close the connection at its first request: check QUORATE_AUTH")
	}
	return fmt.Errorf("%w after %v: %w", ErrUnavailable, t.requested, cmp.Or(t.lastCause, errNoResponse))
}
