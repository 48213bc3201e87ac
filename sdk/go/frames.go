package quorate

// The few parts of ZooKeeper's wire format that go-zookeeper does not expose.

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/go-zookeeper/zk"
)

const (
	opClose, opAuth, opGetEphemerals int32 = -11, 100, 103
	xidEvent, xidAuth                int32 = -1, -4
	handshakeBytesMax                      = 256
	passwordBytes                          = 16
	// A request starts with its xid and opcode, and a response with its xid, a zxid and an error code.
	requestHeaderBytes, responseHeaderBytes = 8, 16
	responseBytesMax                        = 16 << 20
)

var (
	errNotZooKeeper  = errors.New("the response is not ZooKeeper's: check the port, and whether it needs TLS")
	errLoginRejected = fmt.Errorf("the server has rejected the login in QUORATE_AUTH: %w", zk.ErrAuthFailed)
)

// frameOf encodes values of a fixed size.
func frameOf(values ...any) []byte {
	frame := bytes.NewBuffer(make([]byte, 4))
	for _, value := range values {
		_ = binary.Write(frame, binary.BigEndian, value)
	}
	binary.BigEndian.PutUint32(frame.Bytes(), uint32(frame.Len()-4))
	return frame.Bytes()
}

// readFrame returns the body of a frame.
func readFrame(source io.Reader, limit uint32) ([]byte, error) {
	var length uint32
	if err := binary.Read(source, binary.BigEndian, &length); err == io.EOF {
		return nil, fmt.Errorf("the server has closed the connection, as it does without a quorum or without the TLS that it needs: %w", err)
	} else if err != nil {
		return nil, err
	}
	if length > limit {
		return nil, errNotZooKeeper
	}
	body := make([]byte, length)
	_, err := io.ReadFull(source, body)
	return body, err
}

func exchange(socket io.ReadWriter, request []byte) ([]byte, error) {
	if _, err := socket.Write(request); err != nil {
		return nil, err
	}
	return readFrame(socket, responseBytesMax)
}

func isSuccess(response []byte) bool {
	return len(response) >= responseHeaderBytes && binary.BigEndian.Uint32(response[responseHeaderBytes-4:]) == 0
}

// handshakeOf returns the request that resumes a session.
func handshakeOf(t ticket, timeout time.Duration) []byte {
	const version, lastZxid = int32(0), int64(0)
	return frameOf(version, lastZxid, int32(timeout.Milliseconds()), t.session, int32(passwordBytes), t.password)
}

// logIn adds identities to a connection that has no request in flight.
func logIn(socket io.ReadWriter, logins []login) error {
	const kind = int32(0)
	for _, it := range logins {
		request := frameOf(xidAuth, opAuth, kind, int32(len(it.scheme)), []byte(it.scheme), int32(len(it.proof)), []byte(it.proof))
		if response, err := exchange(socket, request); err != nil {
			return err
		} else if !isSuccess(response) {
			return errLoginRejected
		}
	}
	return nil
}

// parseHandshake returns the session 0 if the requested one has ended.
func parseHandshake(body []byte) (granted ticket, timeout time.Duration, err error) {
	var response struct {
		Version, TimeoutMs int32
		Session            int64
		PasswordBytes      int32
	}
	source := bytes.NewBuffer(body)
	if binary.Read(source, binary.BigEndian, &response) != nil {
		return ticket{}, 0, errNotZooKeeper
	}
	granted.session = response.Session
	copy(granted.password[:], source.Bytes())
	return granted, time.Duration(response.TimeoutMs) * time.Millisecond, nil
}

// parseStrings returns the complete strings of a list.
func parseStrings(list []byte) (all []string) {
	for rest := list[min(4, len(list)):]; len(rest) >= 4; {
		length := binary.BigEndian.Uint32(rest)
		if rest = rest[4:]; length > uint32(len(rest)) {
			break
		}
		all, rest = append(all, string(rest[:length])), rest[length:]
	}
	return all
}
