package quorate

// Closes the session of a dead process, which releases its locks.

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"time"

	"github.com/go-zookeeper/zk"
)

// reportLimit is how long recording the cause may delay the release.
const reportLimit = time.Second

// takeOver only logs a failure, because the session then expires as it would without a ticket.
func takeOver(own *target, orphan ticket, logins []login) {
	if err := closeSession(own, orphan, logins); err != nil {
		own.log().Warn("cannot close the previous process's session, which has to expire", "session", fmt.Sprintf("%#x", uint64(orphan.session)), "error", err)
	}
}

func closeSession(own *target, orphan ticket, logins []login) error {
	timeout := own.session.timeout()
	ctx, cancel := context.WithTimeout(context.Background(), timeout/4+reportLimit)
	defer cancel()
	socket, err := own.session.transport.dialer()("tcp", own.session.conn.Server(), time.Second)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = withoutTLS(socket).Close() })
	body, err := exchange(socket, handshakeOf(orphan, timeout))
	if err != nil {
		return err
	}
	// The session may have ended, or belong to another ensemble.
	if resumed, _, err := parseHandshake(body); err != nil || resumed.session != orphan.session {
		return err
	}
	// A server that requires a login serves no other request before it.
	if err := logIn(socket, logins); err != nil {
		return err
	}
	if body, err = exchange(socket, frameOf(int32(1), opGetEphemerals, int32(len("/")), []byte("/"))); err != nil {
		return err
	}
	reporting, stop := context.WithTimeout(ctx, reportLimit)
	defer stop()
	for _, node := range parseStrings(body[min(len(body), responseHeaderBytes):]) {
		if (child{name: path.Base(node)}).mark() != "" && reporting.Err() == nil {
			// Only the lock's history depends on this.
			_, _ = retry(reporting, own.session, func() (bool, error) { return false, recordKilled(own.session.conn, node) })
		}
	}
	if body, err = exchange(socket, frameOf(int32(2), opClose)); err != nil {
		return err
	}
	if !isSuccess(body) {
		return zk.ErrAPIError
	}
	return nil
}

// recordKilled notes the cause in the record of a lock or election, if node is its holder.
func recordKilled(conn *zk.Conn, node string) error {
	lock, name := path.Dir(node), path.Base(node)
	data, stat, err := conn.Get(lock)
	if err != nil {
		return err
	}
	asLock, _ := parseRecord(lock, recipeLock, data, stat.Version, stat.Mzxid)
	asElection, _ := parseRecord(lock, recipeElection, data, stat.Version, stat.Mzxid)
	r := cmp.Or(asLock, asElection)
	if r == nil || r.holder() != name {
		return nil
	}
	r = r.with(map[string]any{"token": r.token(), "tenure": tenureNotes{Node: name, Cause: "killed"}})
	_, err = conn.Multi(&zk.CheckVersionRequest{Path: node, Version: -1}, &zk.SetDataRequest{Path: lock, Data: r.encode(), Version: r.version})
	return err
}
