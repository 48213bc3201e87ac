package quorate

// The transport of a connection from zk.Connect, whose hooks cannot be set afterwards. All unsafe access to go-zookeeper is here.
//
// These accesses are free of data races. The client takes serverMu after each change of its state. It sets its socket before it
// publishes StateConnected, writes the timeout only in that state, and calls its HostProvider's Next with serverMu.

import (
	"errors"
	"math"
	"net"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
)

type privateTransport struct {
	conn                       *zk.Conn
	serverMutex, requestsMutex *sync.Mutex
	server                     *string
	socket                     *net.Conn
	dial                       *zk.Dialer
	hosts                      *zk.HostProvider
	timeoutMs                  *int32
	quit                       *chan struct{}
	requests                   reflect.Value
}

func privateTransportOf(conn *zk.Conn) (*privateTransport, error) {
	if conn == nil {
		return nil, errors.New("the connection is nil: pass the result of quorate.Connect")
	}
	t := &privateTransport{conn: conn, requests: reflect.ValueOf(conn).Elem().FieldByName("requests")}
	if bind(conn, "serverMu", &t.serverMutex) && bind(conn, "requestsLock", &t.requestsMutex) && bind(conn, "server", &t.server) &&
		bind(conn, "conn", &t.socket) && bind(conn, "dialer", &t.dial) && bind(conn, "hostProvider", &t.hosts) &&
		bind(conn, "sessionTimeoutMs", &t.timeoutMs) && bind(conn, "shouldQuit", &t.quit) &&
		t.requests.Kind() == reflect.Map && t.requests.Type().Key().Kind() == reflect.Int32 {
		return t, nil
	}
	return nil, errors.New("cannot read the state of this go-zookeeper version's connection: use quorate.Connect, or go-zookeeper v1.0.4")
}

// bind stores the address of a private field, and returns false if the connection has no such field.
func bind[T any](conn *zk.Conn, name string, address **T) bool {
	value := reflect.ValueOf(conn).Elem().FieldByName(name)
	if !value.IsValid() || value.Type() != reflect.TypeFor[T]() {
		return false
	}
	*address = (*T)(value.Addr().UnsafePointer())
	return true
}

func (t *privateTransport) closed() <-chan struct{} { return *t.quit }

func (t *privateTransport) cause() error { return errNoResponse }

func (t *privateTransport) dialer() zk.Dialer { return *t.dial }

func (t *privateTransport) negotiated() (time.Duration, bool) {
	// The client holds this mutex while a program's HostProvider resolves names, which must not delay a stop signal.
	if !t.serverMutex.TryLock() {
		return 0, false
	}
	defer t.serverMutex.Unlock()
	if t.conn.State() == zk.StateConnected {
		return 0, false
	}
	return time.Duration(*t.timeoutMs) * time.Millisecond, true
}

func (t *privateTransport) pending() pending {
	t.serverMutex.Lock()
	defer t.serverMutex.Unlock()
	return t.pendingLocked()
}

func (t *privateTransport) pendingLocked() pending {
	state := t.conn.State()
	p := pending{server: *t.server, isHandshake: state == zk.StateConnected, oldestXid: math.MaxInt64}
	t.requestsMutex.Lock()
	for requests := t.requests.MapRange(); requests.Next(); {
		p.oldestXid = min(p.oldestXid, requests.Key().Int())
	}
	t.requestsMutex.Unlock()
	if !p.isHandshake && (state != zk.StateHasSession || p.oldestXid == math.MaxInt64) {
		return pending{}
	}
	if local := (*t.socket).LocalAddr(); local != nil {
		p.local = local.String()
	}
	p.bytes = bytesReceived(withoutTLS(*t.socket))
	return p
}

// servers returns the addresses in the order in which the client would try them.
// A HostProvider cannot be listed, but a full cycle leaves it in the same position.
func (t *privateTransport) servers(p pending) (servers []string) {
	t.serverMutex.Lock()
	defer t.serverMutex.Unlock()
	hosts := *t.hosts
	if t.pendingLocked() != p {
		return nil
	}
	if hosts.Len() < 2 {
		return []string{p.server}
	}
	var server string
	for range hosts.Len() {
		server, _ = hosts.Next()
		servers = append(servers, server)
	}
	if !p.isHandshake && server == p.server {
		// Otherwise, the provider may count the cycle as failed attempts.
		hosts.Connected()
	}
	return servers[:min(len(servers), serversMax)]
}

func (t *privateTransport) leave(p pending, servers []string, next string) bool {
	t.serverMutex.Lock()
	if t.pendingLocked() != p {
		t.serverMutex.Unlock()
		return false
	}
	for range slices.Index(servers, next) {
		(*t.hosts).Next()
	}
	if hosts, isDefault := (*t.hosts).(*zk.DNSHostProvider); isDefault && hosts.Len() == 1 {
		// Otherwise, the client sleeps for a second before it dials the same address.
		_ = hosts.Init(servers)
	}
	// Closing TLS writes an alert, which can block.
	socket := withoutTLS(*t.socket)
	t.serverMutex.Unlock()
	_ = socket.Close()
	return true
}

func withoutTLS(socket net.Conn) net.Conn {
	if secure, isSecure := socket.(interface{ NetConn() net.Conn }); isSecure {
		return secure.NetConn()
	}
	return socket
}
