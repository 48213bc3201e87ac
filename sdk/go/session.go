package quorate

// One heartbeat for each connection, which establishes how long its session is certain to live.

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
)

const (
	defaultTimeout = 10 * time.Second
	retryPause     = 100 * time.Millisecond
	// heartbeatMax lets a session of 40 s outlast an outage of 20 s without a stop signal.
	heartbeatMax = 2 * time.Second
	never        = time.Duration(math.MinInt64 / 2)
)

var (
	loaded   = time.Now()
	registry sync.Mutex
	sessions = map[*zk.Conn]*session{}
)

// session follows a connection through all of its sessions. The heartbeat ends when the connection is closed.
type session struct {
	conn      *zk.Conn
	transport transport
	closed    <-chan struct{}
	hurry     chan struct{}
	// streak counts the heartbeats that were answered since the last failure.
	streak atomic.Int64
	// watches has a channel for each znode that a waiter watches.
	watches     sync.Map
	lines       lines
	failover    failover
	addresses   addressWatch
	cadences    cadences
	hasCallback bool

	mutex    sync.Mutex
	evidence evidence
	// answeredAt is the time of the last answered heartbeat, or else of the start.
	answeredAt time.Duration
	// beaten is closed and replaced after each answered heartbeat.
	beaten chan struct{}
	// identities has the identities of earlier successors, by their digest.
	identities map[string]string
}

func sessionOf(conn *zk.Conn) (*session, error) {
	registry.Lock()
	defer registry.Unlock()
	if s := sessions[conn]; s != nil {
		return s, nil
	}
	transport, err := privateTransportOf(conn)
	if err != nil {
		return nil, err
	}
	return startSession(conn, transport, defaultTimeout, processStart()), nil
}

// startSession needs the registry's mutex. The timeout only limits waits, until a server has reported the actual one.
// No handshake precedes openedAt.
func startSession(conn *zk.Conn, transport transport, timeout, openedAt time.Duration) *session {
	s := &session{conn: conn, transport: transport, closed: transport.closed(), hurry: make(chan struct{}, 1), beaten: make(chan struct{})}
	s.evidence = evidence{timeout: timeout, openedAt: openedAt}
	s.answeredAt = now()
	s.identities = map[string]string{}
	s.cadences.byJob = map[cadenceKey]*cadence{}
	s.lines = lines{used: map[lineKey]*line{}, idle: map[lineKey]*line{}}
	s.failover = failover{session: s, armed: make(chan struct{}, 1)}
	s.hasCallback = isSet(conn, "eventCallback")
	sessions[conn] = s
	go s.failover.run()
	go s.beat()
	return s
}

func (s *session) timeout() time.Duration {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.evidence.timeout
}

func (s *session) confirmedAt() time.Duration {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.evidence.at
}

func (s *session) lastAnswer() time.Duration {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.answeredAt
}

// await returns true if the event comes within limit, and before the connection is closed.
func (s *session) await(event <-chan struct{}, limit time.Duration) bool {
	select {
	case <-event:
		return true
	case <-s.closed:
	case <-time.After(limit):
	}
	return false
}

func (s *session) isConnected() bool { return s.conn.State() == zk.StateHasSession }

// isResponsive returns true if the ensemble has responded recently enough to believe what it has reported.
func (s *session) isResponsive() bool { return s.isConnected() && s.age(s.conn.SessionID()) < ageStop }

func (s *session) isSteady() bool { return s.streak.Load() > 3 }

func (s *session) hasEnded(id int64) bool { return isClosed(s.closed) || s.conn.SessionID() != id }

// age returns the part of its timeout that has passed since the session id was confirmed.
func (s *session) age(id int64) float64 {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if id == 0 || id != s.evidence.id {
		return math.Inf(1)
	}
	// Another server may have granted a shorter timeout since the last heartbeat.
	if timeout, isKnown := s.transport.negotiated(); isKnown {
		s.evidence.timeout = min(s.evidence.timeout, timeout)
	}
	return float64(now()-s.evidence.at) / float64(s.evidence.timeout)
}

// confirm returns true if work may start in the session id. Otherwise, it waits briefly for a heartbeat.
func (s *session) confirm(id int64) bool {
	s.mutex.Lock()
	beaten, isNew := s.beaten, id != s.evidence.id
	s.mutex.Unlock()
	mayStart := func() bool { return s.age(id) < ageStart || s.isSteady() && s.age(id) < ageSteadyStart }
	if !mayStart() {
		if isNew {
			notify(s.hurry)
		}
		s.await(beaten, retryPause)
	}
	return mayStart()
}

// watch returns a channel that is closed when node changes. go-zookeeper cannot remove a watch, so waiters that give up
// must share it.
func (s *session) watch(node string) (<-chan zk.Event, error) {
	if changed, isWatched := s.watches.Load(node); isWatched {
		_, _, err := s.conn.Get(node)
		return changed.(<-chan zk.Event), err
	}
	_, _, changed, err := s.conn.GetW(node)
	if err == nil {
		s.watches.Store(node, changed)
		go func() {
			select {
			case <-changed:
			case <-s.closed:
			}
			s.watches.Delete(node)
		}()
	}
	return changed, err
}

func (s *session) beat() {
	for !isClosed(s.closed) {
		pause, err := s.sendHeartbeat()
		if err != nil {
			pause = retryPause
			s.streak.Store(0)
		}
		select {
		case <-s.hurry:
		default:
		}
		s.await(s.hurry, pause)
	}
	registry.Lock()
	defer registry.Unlock()
	delete(sessions, s.conn)
}

// sendHeartbeat returns the time until the next one.
func (s *session) sendHeartbeat() (time.Duration, error) {
	// Only Quorate has this virtual znode.
	_, stat, err := s.conn.Get("/zookeeper/ensemble")
	if isTransient(err) {
		return 0, err
	}
	id, isQuorate, sent := s.conn.SessionID(), err == nil && stat.Czxid == 0, now()
	if isQuorate {
		_, err = s.conn.Sync("/")
	} else {
		// A deposed ZooKeeper leader still answers a sync. A transaction needs a quorum, even if its check fails.
		_, err = s.conn.Multi(&zk.CheckVersionRequest{Path: "/", Version: -1})
	}
	if err != nil && (isQuorate || err != zk.ErrNoAuth) {
		return 0, err
	}
	answered := now()
	s.mutex.Lock()
	defer s.mutex.Unlock()
	timeout, isKnown := s.transport.negotiated()
	if !isKnown || id != s.conn.SessionID() {
		return 0, nil
	}
	if id != s.evidence.id {
		s.streak.Store(0)
	}
	s.streak.Add(1)
	s.answeredAt = answered
	s.evidence.add(id, timeout, beat{sent, answered}, isQuorate)
	close(s.beaten)
	s.beaten = make(chan struct{})
	if isQuorate {
		return min(s.evidence.timeout/6, heartbeatMax), nil
	}
	return s.evidence.timeout / 12, nil
}

func isClosed[T any](event <-chan T) bool {
	select {
	case <-event:
		return true
	default:
		return false
	}
}

func notify(event chan<- struct{}) {
	select {
	case event <- struct{}{}:
	default:
	}
}

// await returns true if the event comes within limit.
func await(event <-chan struct{}, limit time.Duration) bool {
	select {
	case <-event:
		return true
	case <-time.After(limit):
		return isClosed(event)
	}
}
