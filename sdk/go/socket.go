package quorate

// A socket of a connection from Connect, which follows the frames that pass through it.

import (
	"encoding/binary"
	"fmt"
	"net"
	"sync"
	"time"
)

// A frame starts with its length and, after the handshake, its xid.
const frameHeaderBytes = 8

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
}

func newSocket(conn net.Conn, server string, transport *hookTransport) *socket {
	s := &socket{Conn: conn, server: server, transport: transport, isHandshake: true}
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
	if !isHandshake && len(frame) >= frameHeaderBytes+4 && int32(binary.BigEndian.Uint32(frame[frameHeaderBytes:])) == opClose {
		s.transport.close()
	}
	count, err := s.Conn.Write(frame)
	if isHandshake && err != nil {
		s.failHandshake(err)
	}
	return count, err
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
	s.follow(buffer[:count])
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

func (s *socket) follow(data []byte) {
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
			if int32(binary.BigEndian.Uint32(s.header[4:])) != xidEvent {
				s.due--
			}
			s.remaining, s.header = max(0, int(binary.BigEndian.Uint32(s.header))-4), s.header[:0]
		}
	}
}
