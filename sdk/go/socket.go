package quorate

// A socket of a connection from Connect, which follows the frames that pass through it.

import (
	"encoding/binary"
	"fmt"
	"net"
	"sync"
	"time"
)

// A frame starts with its length. After the handshake, a response's header follows.
const frameHeaderBytes = 4 + responseHeaderBytes

type socket struct {
	net.Conn
	server    string
	transport *hookTransport
	// limit ends a handshake that hangs, for which go-zookeeper would wait almost seven session timeouts.
	limit *time.Timer
	// unread is the rest of the handshake's response. Only the reader uses it.
	unread []byte

	mutex                 sync.Mutex
	isHandshake, isClosed bool
	// due counts the requests whose response has not begun.
	due      int
	received uint64
	// header is the start of a frame. Once that is complete, remaining counts the frame's other bytes.
	header    []byte
	remaining int
	// logins has the program's AddAuth requests that are in flight, by xid.
	logins map[int32]login
}

func newSocket(conn net.Conn, server string, transport *hookTransport) *socket {
	s := &socket{Conn: conn, server: server, transport: transport, isHandshake: true, logins: map[int32]login{}}
	s.limit = time.AfterFunc(transport.requested, func() { _ = withoutTLS(conn).Close() })
	return s
}

func (s *socket) pending() pending {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.isClosed || !s.isHandshake && s.due <= 0 && s.remaining == 0 {
		return pending{}
	}
	return pending{server: s.server, local: s.LocalAddr().String(), isHandshake: s.isHandshake, bytes: s.received}
}

// Close sends no TLS alert, because that can block.
func (s *socket) Close() error {
	s.limit.Stop()
	s.mutex.Lock()
	s.isClosed = true
	s.mutex.Unlock()
	return withoutTLS(s.Conn).Close()
}

// Write relies on go-zookeeper to write one frame at a time.
func (s *socket) Write(frame []byte) (int, error) {
	s.mutex.Lock()
	isHandshake := s.isHandshake
	if !isHandshake {
		s.due++
	}
	s.mutex.Unlock()
	if !isHandshake && len(frame) >= 4+requestHeaderBytes {
		s.noteRequest(frame[4:])
	}
	count, err := s.Conn.Write(frame)
	if isHandshake && err != nil {
		s.failHandshake(err)
	}
	return count, err
}

func (s *socket) noteRequest(request []byte) {
	switch int32(binary.BigEndian.Uint32(request[4:])) {
	case opClose:
		s.transport.close()
	case opAuth:
		// The login's kind is in the place of a list's count.
		if parts := parseStrings(request[requestHeaderBytes:]); len(parts) == 2 {
			s.mutex.Lock()
			defer s.mutex.Unlock()
			s.logins[int32(binary.BigEndian.Uint32(request))] = login{parts[0], parts[1]}
		}
	}
}

func (s *socket) Read(buffer []byte) (int, error) {
	// Only the reader changes this field.
	if s.isHandshake {
		if err := s.readHandshake(); err != nil {
			s.failHandshake(err)
			return 0, err
		}
	}
	if len(s.unread) > 0 {
		count := copy(buffer, s.unread)
		s.unread = s.unread[count:]
		return count, nil
	}
	count, err := s.Conn.Read(buffer)
	for _, it := range s.follow(buffer[:count]) {
		s.transport.onLogin(it)
	}
	return count, err
}

func (s *socket) readHandshake() error {
	body, err := readFrame(s.Conn, handshakeBytesMax)
	if err != nil {
		return err
	}
	granted, timeout, err := parseHandshake(body)
	if err != nil {
		return err
	}
	// Logging in here precedes the requests that the program has made during an outage.
	if granted.session != 0 {
		if err := logIn(s.Conn, s.transport.security.allLogins()); err != nil {
			if err == errLoginRejected {
				s.transport.fail(err)
			}
			// The client still takes the session, and resumes it on its next socket.
			_ = s.Close()
		}
	}
	s.limit.Stop()
	s.mutex.Lock()
	s.isHandshake, s.unread = false, frameOf(body)
	s.mutex.Unlock()
	s.transport.onHandshake(granted, timeout)
	return nil
}

func (s *socket) failHandshake(err error) {
	s.transport.onFailure(s.server, fmt.Errorf("%s has granted no session: %w", s.server, err))
}

// follow returns the logins that the server has accepted.
func (s *socket) follow(data []byte) (accepted []login) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.received += uint64(len(data))
	for len(data) > 0 {
		count := min(len(data), s.remaining)
		if s.remaining -= count; count == 0 {
			count = min(len(data), frameHeaderBytes-len(s.header))
			s.header = append(s.header, data[:count]...)
		}
		data = data[count:]
		if len(s.header) == frameHeaderBytes {
			xid := int32(binary.BigEndian.Uint32(s.header[4:]))
			if xid != xidEvent {
				s.due--
			}
			if it, isLogin := s.logins[xid]; isLogin && isSuccess(s.header[4:]) {
				accepted = append(accepted, it)
			}
			delete(s.logins, xid)
			s.remaining, s.header = max(0, int(binary.BigEndian.Uint32(s.header))-responseHeaderBytes), s.header[:0]
		}
	}
	return accepted
}
