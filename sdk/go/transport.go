package quorate

// What the library needs from a connection beyond go-zookeeper's API.

import (
	"reflect"
	"time"

	"github.com/go-zookeeper/zk"
)

// serversMax limits the addresses in a round of probes.
const serversMax = 32

type transport interface {
	// closed returns a channel that is closed before the request of the connection's Close can reach a server.
	closed() <-chan struct{}
	// negotiated returns the timeout of the latest handshake, or false if it cannot be read now. It never waits.
	negotiated() (time.Duration, bool)
	// cause returns the best known reason why no server responds.
	cause() error
	pending() pending
	// servers returns the known addresses. It may return none if p is no longer pending.
	servers(p pending) []string
	dialer() zk.Dialer
	// leave closes the socket if p is still pending. The client then dials next, which is one of servers.
	leave(p pending, servers []string, next string) bool
}

// A pending response stays equal for as long as nothing arrives. The zero value means that no response is due.
type pending struct {
	server      string
	local       string
	isHandshake bool
	oldestXid   int64
	bytes       uint64
}

// isSet returns true if one of go-zookeeper's options has set a field, which the client has no method to show.
func isSet(conn *zk.Conn, name string) bool {
	value := reflect.ValueOf(conn).Elem().FieldByName(name)
	return value.IsValid() && !value.IsZero()
}
