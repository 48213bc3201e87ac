package quorate

// Opens a go-zookeeper connection with the settings that locks need.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
)

const defaultServer = "127.0.0.1:2181"

// A ConnectOption configures Connect.
type ConnectOption func(*settings)

type settings struct {
	servers, ticketFile string
	timeout             time.Duration
	hasTimeout          bool
	clientOptions       []func(*zk.Conn)
	variable            func(name string) string
	lookup              lookupFunc
}

// WithServers replaces QUORATE_SERVER. Each argument is HOST:PORT, or a comma-separated list. An empty list is ignored.
func WithServers(servers ...string) ConnectOption {
	return func(s *settings) { s.servers = strings.Join(servers, ",") }
}

// WithSessionTimeout sets how long the servers wait before they release the locks of a silent client. By default, that is
// 10 s, and the locks of jobs with a named period or an interval of at least a minute have a second session of 40 s.
func WithSessionTimeout(timeout time.Duration) ConnectOption {
	return func(s *settings) { s.timeout, s.hasTimeout = timeout, true }
}

// WithTicketFile keeps the session's ticket in a file. After a crash, the restarted process or `quorate sessions close`
// releases the old session's locks with it immediately. Connect fails while another process owns the file.
//
// Use it only if the process's death also ends its work, or if the store checks tokens: a request may still be in flight.
func WithTicketFile(path string) ConnectOption { return func(s *settings) { s.ticketFile = path } }

// WithClientOptions passes options to zk.Connect, such as zk.WithLogger and zk.WithEventCallback.
// Connect rejects zk.WithDialer and zk.WithHostProvider, because it needs its own.
func WithClientOptions(options ...func(*zk.Conn)) ConnectOption {
	return func(s *settings) { s.clientOptions = append(s.clientOptions, options...) }
}

// Connect returns a go-zookeeper connection. It reconnects until it is closed, resolves the servers' names
// for each attempt, and opens a new session after an expiry.
//
// The servers come from WithServers, or else QUORATE_SERVER, or else are 127.0.0.1:2181. TLS and the login come from
// QUORATE_CA, QUORATE_CERT, QUORATE_KEY, QUORATE_SERVER_NAME and QUORATE_AUTH, as in the CLI.
//
// Connect waits for a session. After one session timeout without a server, it logs the cause and returns a connection that
// keeps trying. A bad setting, certificate or login is an error. The context can end the wait, and has no effect afterwards.
func Connect(ctx context.Context, options ...ConnectOption) (*zk.Conn, error) {
	s := settings{timeout: defaultTimeout, variable: os.Getenv, lookup: net.DefaultResolver.LookupHost}
	for _, option := range options {
		option(&s)
	}
	servers, err := s.serverList()
	if err = cmp.Or(err, s.check()); err != nil {
		return nil, err
	}
	security, err := readSecurity(s.variable)
	if err != nil {
		return nil, err
	}
	t := newHookTransport(s.lookup, security, s.timeout)
	var orphans []ticket
	if s.ticketFile != "" {
		if t.tickets, orphans, err = claimTicketFile(s.ticketFile); err != nil {
			return nil, err
		}
	}
	if !s.hasTimeout {
		t.jobs = &jobSession{servers: servers, options: s.applyClientOptions}
	}
	session, err := t.connect(servers, s.applyClientOptions)
	if err != nil {
		return nil, err
	}
	if err := establish(ctx, &target{session: session}, t, orphans); errors.Is(err, ErrUnavailable) {
		slog.Warn("cannot connect yet; retrying in the background", "servers", strings.Join(servers, ","), "error", err)
	} else if err != nil {
		t.close()
		// Without a server, Close takes a second.
		go session.conn.Close()
		return nil, fmt.Errorf("cannot connect to %s: %w", strings.Join(servers, ","), err)
	}
	t.logFailure()
	return session.conn, nil
}

func (s *settings) serverList() (servers []string, err error) {
	list := cmp.Or(s.servers, s.variable("QUORATE_SERVER"))
	if list == "" && s.variable("QUORATE_CONTEXT") != "" {
		return nil, errors.New("QUORATE_CONTEXT is set, but only the CLI reads contexts: set QUORATE_SERVER, and the variables for TLS and the login")
	}
	list = strings.TrimSuffix(cmp.Or(list, defaultServer), "/")
	if strings.Contains(list, "/") {
		return nil, fmt.Errorf("the server list %q has a chroot, which go-zookeeper does not support: remove it, and put it before each path", list)
	}
	for server := range strings.SplitSeq(list, ",") {
		if server = strings.TrimSpace(server); !strings.Contains(server, ":") || strings.HasSuffix(server, "]") {
			server += ":" + strconv.Itoa(zk.DefaultPort)
		}
		host, port, _ := net.SplitHostPort(server)
		if _, err := strconv.ParseUint(port, 10, 16); err != nil || host == "" {
			return nil, fmt.Errorf("the server list %q is not valid: use HOST:PORT, separated by commas", list)
		}
		servers = append(servers, server)
	}
	return servers, nil
}

func (s *settings) check() error {
	if s.timeout < time.Second || s.timeout > 24*time.Hour {
		return fmt.Errorf("the session timeout %v is not between a second and a day: pass a duration such as 10*time.Second", s.timeout)
	}
	var unused zk.Conn
	if s.applyClientOptions(&unused); isSet(&unused, "dialer") || isSet(&unused, "hostProvider") {
		return errors.New("quorate.Connect needs its own dialer and host provider: omit that option, or call zk.Connect instead")
	}
	return nil
}

func (s *settings) applyClientOptions(conn *zk.Conn) {
	for _, option := range s.clientOptions {
		option(conn)
	}
}

// establish waits for the first response, and closes the sessions of a dead process. After ErrUnavailable, that continues in
// the background.
func establish(ctx context.Context, own *target, t *hookTransport, orphans []ticket) error {
	responded, finished := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(finished)
		own.session.failover.arm(own)
		defer own.session.failover.disarm()
		// A response shows that the client has taken the session, and that the server accepts its requests.
		_, err := persist(context.Background(), own.session, func() (string, error) { return own.session.conn.Sync("/") })
		if err == nil {
			close(responded)
			for _, orphan := range orphans {
				takeOver(own, orphan, t.security.allLogins())
			}
		} else if !isTransient(err) {
			t.fail(fmt.Errorf("the server has rejected the first request, and may need a login in QUORATE_AUTH: %w", err))
		}
	}()
	select {
	case <-responded:
	case <-t.failed.Done():
		return context.Cause(t.failed)
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(t.requested):
		return t.diagnose()
	}
	select {
	case <-finished:
	case <-ctx.Done():
	}
	return context.Cause(t.failed)
}
