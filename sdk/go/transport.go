package quorate

// The socket and the server list of a connection, which go-zookeeper does not export.
//
// These accesses are free of data races. The client sets its socket before it publishes StateConnected, and takes serverMu
// before it replaces the socket or next calls its HostProvider. After a handshake, it calls Connected before it sends a request.

import (
	"math"
	"net"
	"reflect"
	"sync"

	"github.com/go-zookeeper/zk"
)

const serversMax = 32

type transport struct {
	conn                       *zk.Conn
	serverMutex, requestsMutex *sync.Mutex
	server                     *string
	socket                     *net.Conn
	dial                       *zk.Dialer
	hosts                      *zk.HostProvider
	requests                   reflect.Value
}

// A pending response stays equal for as long as nothing arrives. The zero value means that no response is due.
type pending struct {
	server      string
	local       string
	isHandshake bool
	oldestXid   int64
	bytes       uint64
}

// transportOf returns nil for a version of go-zookeeper with other fields.
func transportOf(conn *zk.Conn) *transport {
	t := &transport{
		conn:          conn,
		serverMutex:   private[sync.Mutex](conn, "serverMu"),
		requestsMutex: private[sync.Mutex](conn, "requestsLock"),
		server:        private[string](conn, "server"),
		socket:        private[net.Conn](conn, "conn"),
		dial:          private[zk.Dialer](conn, "dialer"),
		hosts:         private[zk.HostProvider](conn, "hostProvider"),
		requests:      reflect.ValueOf(conn).Elem().FieldByName("requests"),
	}
	if t.serverMutex == nil || t.requestsMutex == nil || t.server == nil || t.socket == nil || t.dial == nil || t.hosts == nil ||
		t.requests.Kind() != reflect.Map || t.requests.Type().Key().Kind() != reflect.Int32 {
		return nil
	}
	return t
}

func (t *transport) pending() pending {
	t.serverMutex.Lock()
	defer t.serverMutex.Unlock()
	return t.pendingLocked()
}

func (t *transport) pendingLocked() pending {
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

// servers returns the addresses in the order in which the client would try them, or none if p is no longer pending.
// A HostProvider cannot be listed, but a full cycle leaves it in the same position.
func (t *transport) servers(p pending) (servers []string) {
	t.serverMutex.Lock()
	defer t.serverMutex.Unlock()
	hosts := *t.hosts
	if t.pendingLocked() != p || hosts.Len() < 2 {
		return nil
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

// drop closes the socket if p is still pending, and makes the client skip some servers when it reconnects.
func (t *transport) drop(p pending, skipped int) bool {
	t.serverMutex.Lock()
	if t.pendingLocked() != p {
		t.serverMutex.Unlock()
		return false
	}
	for range skipped {
		(*t.hosts).Next()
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
