package quorate

// The second session of a connection from Connect. It holds the locks of jobs, and outlasts an outage of 20 s.

import (
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
)

const (
	jobTimeout = 40 * time.Second
	// closeLimit leaves the first session its share of the second for which go-zookeeper's Close waits.
	closeLimit = 500 * time.Millisecond
	// recoveryRound is the interval of the probes that find the end of an outage.
	recoveryRound = time.Second
)

// A jobSession is opened when a job first needs its lock. The methods of a nil jobSession do nothing.
type jobSession struct {
	servers []string
	options func(*zk.Conn)

	mutex     sync.Mutex
	session   *session
	transport *hookTransport
}

// forJobs returns the session for the lock of a long job. It does not wait for a server.
func (s *session) forJobs() (*session, error) {
	first, isOwn := s.transport.(*hookTransport)
	if !isOwn || first.jobs == nil {
		return s, nil
	}
	j := first.jobs
	j.mutex.Lock()
	defer j.mutex.Unlock()
	if isClosed(first.done) {
		return nil, zk.ErrConnectionClosed
	}
	if j.session == nil {
		t := newHookTransport(first.hosts.lookup, first.security, jobTimeout)
		t.tickets, t.ticketSuffix = first.tickets, jobTicketSuffix
		// The program's callback would take this session's events for those of its own.
		opened, err := t.connect(j.servers, func(conn *zk.Conn) { j.options(conn); zk.WithEventCallback(nil)(conn) })
		if err != nil {
			return nil, err
		}
		t.logFailure()
		j.session, j.transport = opened, t
		go opened.recoverFromOutages()
	}
	return j.session, nil
}

func (j *jobSession) opened() (*session, *hookTransport) {
	if j == nil {
		return nil, nil
	}
	j.mutex.Lock()
	defer j.mutex.Unlock()
	return j.session, j.transport
}

func (j *jobSession) close() {
	if s, t := j.opened(); s != nil {
		t.close()
		closed := make(chan struct{})
		go func() { s.conn.Close(); close(closed) }()
		await(closed, closeLimit)
	}
}

// reconnect makes the session log in again.
func (j *jobSession) reconnect() {
	if _, t := j.opened(); t != nil {
		if socket := t.socket.Load(); socket != nil {
			t.hosts.prefer(socket.server)
			_ = socket.Close()
		}
	}
}

// recoverFromOutages replaces a socket that stays silent although the servers have become reachable again. After 13 s of
// dropped packets, TCP waits as long again before it retransmits, and the stop signal would come first.
func (s *session) recoverFromOutages() {
	var previous pending
	wasUnreachable := false
	for !isClosed(s.closed) {
		current := s.transport.pending()
		if current != previous || current == (pending{}) || s.failover.contenders.Load() == 0 {
			previous, wasUnreachable = current, false
			await(s.closed, recoveryRound)
			continue
		}
		round := startProbes(s.transport.dialer(), current.server, s.transport.servers(current), 0, recoveryRound)
		await(s.closed, recoveryRound)
		round.cancel()
		next := round.serving.Load()
		if round.currentResponds.Load() {
			next = &current.server
		}
		if next == nil {
			wasUnreachable = true
		} else if wasUnreachable {
			s.transport.leave(current, nil, *next)
		}
	}
}
