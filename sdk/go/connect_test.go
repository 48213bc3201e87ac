package quorate

// Connect, its settings, and what a change of the servers' addresses does to both kinds of connection.

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

// withVariables replaces the environment with pairs of a name and a value.
func withVariables(pairs ...string) ConnectOption {
	values := map[string]string{}
	for at := 0; at < len(pairs); at += 2 {
		values[pairs[at]] = pairs[at+1]
	}
	return func(s *settings) { s.variable = func(name string) string { return values[name] } }
}

func withLookup(lookup func() []string) ConnectOption {
	return func(s *settings) { s.lookup = func(context.Context, string) ([]string, error) { return lookup(), nil } }
}

func mustConnect(t *testing.T, options ...ConnectOption) *zk.Conn {
	t.Helper()
	return connectWithDefaults(t, append([]ConnectOption{WithSessionTimeout(40 * time.Second)}, options...)...)
}

func connectWithDefaults(t *testing.T, options ...ConnectOption) *zk.Conn {
	t.Helper()
	conn, err := Connect(background, append([]ConnectOption{withVariables()}, options...)...)
	check(t, err, nil)
	t.Cleanup(conn.Close)
	return conn
}

func checkMessage(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("got %v, want %q in it", err, part)
		}
	}
}

func listen(t *testing.T, address string) net.Listener {
	listener, err := net.Listen("tcp", address)
	check(t, err, nil)
	t.Cleanup(func() { listener.Close() })
	return listener
}

// relay forwards connections, and closes them all with the listener.
func relay(listener net.Listener, choose func() string) {
	for {
		near, err := listener.Accept()
		if err != nil {
			return
		}
		defer near.Close()
		if far, err := net.Dial("tcp", choose()); err == nil {
			go func() { _, _ = io.Copy(far, near); far.Close() }()
			go func() { _, _ = io.Copy(near, far); near.Close() }()
		}
	}
}

func mustQuorate(t *testing.T, arguments ...string) string {
	t.Helper()
	output, err := runQuorate(arguments...)
	if err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return output
}

func runQuorate(arguments ...string) (string, error) {
	output, err := exec.Command(cmp.Or(os.Getenv("QUORATE_BIN"), "quorate"), arguments...).CombinedOutput()
	return string(output), err
}

func TestTheServerListComesFromTheOptionOrTheVariable(t *testing.T) {
	for want, s := range map[string][]ConnectOption{
		"127.0.0.1:2181":        {withVariables(), WithServers("")},
		"a:1,b:2181,[::1]:2181": {withVariables("QUORATE_SERVER", "a:1, b,[::1]", "QUORATE_CONTEXT", "x")},
		"c:1,d:2":               {withVariables("QUORATE_SERVER", "a:1"), WithServers("c:1", "d:2")},
	} {
		var given settings
		for _, option := range s {
			option(&given)
		}
		if got, err := given.serverList(); strings.Join(got, ",") != want {
			t.Errorf("got %v, %v, want %s", got, err, want)
		}
	}
	_, err := (&settings{variable: func(name string) string { return map[string]string{"QUORATE_CONTEXT": "x"}[name] }}).serverList()
	checkMessage(t, err, "QUORATE_CONTEXT")
}

func TestASettingThatCannotBeHonouredIsAnError(t *testing.T) {
	address, missing := listen(t, "127.0.0.1:0").Addr().String(), filepath.Join(t.TempDir(), "missing", "file")
	for _, it := range []struct {
		option ConnectOption
		want   string
	}{
		{WithServers(address + "/app"), "chroot"},
		{WithServers(address + ","), "HOST:PORT"},
		{WithSessionTimeout(10), "10ns"},
		{WithTicketFile(missing), missing},
		{WithClientOptions(zk.WithDialer(net.DialTimeout)), "dialer"},
		{WithClientOptions(zk.WithHostProvider(zk.NewDNSHostProvider())), "host provider"},
		{withVariables("QUORATE_CERT", missing), "set QUORATE_CA"},
		{withVariables("QUORATE_SERVER_NAME", "a"), "set QUORATE_CA"},
		{withVariables("QUORATE_CA", missing, "QUORATE_KEY", missing), "set QUORATE_CERT"},
		{withVariables("QUORATE_CA", missing), missing},
		{withVariables("QUORATE_CA", os.DevNull), "no PEM certificate"},
		{withVariables("QUORATE_AUTH", "sasl:user:secret"), "SASL"},
		{withVariables("QUORATE_AUTH", "kerberos"), "SASL"},
		{withVariables("QUORATE_AUTH", "user:secret:secret"), "expected a scheme"},
		{withVariables("QUORATE_AUTH", "@"+missing), missing},
	} {
		_, err := Connect(background, withVariables(), WithServers(address), WithSessionTimeout(time.Second), it.option)
		if checkMessage(t, err, it.want); errors.Is(err, ErrUnavailable) || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v", err)
		}
	}
}

func TestAFileOfLoginsIsReadAsByTheCLI(t *testing.T) {
	file := filepath.Join(t.TempDir(), "auth")
	check(t, os.WriteFile(file, []byte("\ufeff# comment\r\n\n digest:a:b \r\n\"digest:c: d\" \netcd:e:f"), 0o600), nil)
	if got, err := readLogins("@" + file + "\n"); !slices.Equal(got, []login{{"digest", "a:b "}, {"digest", "c: d"}}) {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestAServiceStartsDuringAnOutage(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Config{Servers: 1}.Start(t)
	link, acl := ensemble.Link(), zk.DigestACL(zk.PermAll, "user", "password")
	_, err := connect(t, ensemble.Servers).Create("/lock", nil, zk.FlagPersistent, acl)
	check(t, err, nil)
	link.Cut()
	conn := mustConnect(t, WithServers(link.Servers...), WithSessionTimeout(time.Second), withVariables("QUORATE_AUTH", "digest:user:password"))
	lines, logger := captureLog()
	lock := NewLock(conn, "/lock", logger)
	waiter := spawn(func() error { return lock.Run(background, nothing) })
	// This request has to follow the login.
	read := spawn(func() error {
		_, err := persist(background, lock.target.session, func() ([]byte, error) { data, _, err := conn.Get("/lock"); return data, err })
		return err
	})
	checkUnavailable(t, lock.TryRun(background, 0, nil))
	checkMessage(t, errors.New(<-lines), "/lock", link.Servers[0])
	link.Heal()
	check(t, errors.Join(<-read, <-waiter), nil)
}

func TestAFailedLookupIsAnOutageButAWrongPortIsNot(t *testing.T) {
	t.Parallel()
	conn := mustConnect(t, WithServers("quorate.test"), WithSessionTimeout(time.Second), func(s *settings) {
		s.lookup = func(context.Context, string) ([]string, error) { return nil, io.ErrClosedPipe }
	})
	check(t, NewLock(conn, "/lock").target.session.transport.cause(), io.ErrClosedPipe)
	other := listen(t, "127.0.0.1:0")
	go func() {
		for socket, err := other.Accept(); err == nil; socket, err = other.Accept() {
			_, _ = socket.Write([]byte("SSH-2.0\r\n"))
			defer socket.Close()
		}
	}()
	_, err := Connect(background, withVariables(), WithServers(other.Addr().String()))
	check(t, err, errNotZooKeeper)
}

func TestConnectUsesTLSAndKeepsItsLoginAcrossSessions(t *testing.T) {
	t.Parallel()
	ensemble, directory := quoratetest.Config{Servers: 1}.Start(t), t.TempDir()
	mustQuorate(t, "certs", "init", "--dir", directory, "quorate.test")
	ca, server := filepath.Join(directory, "ca.pem"), filepath.Join(directory, "quorate.test.pem")
	own, err := tls.LoadX509KeyPair(server, server)
	authorities, _ := os.ReadFile(ca)
	check(t, err, nil)
	config := &tls.Config{Certificates: []tls.Certificate{own}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool()}
	config.ClientCAs.AppendCertsFromPEM(authorities)
	listener := listen(t, "127.0.0.1:0")
	go relay(tls.NewListener(listener, config), func() string { return ensemble.Servers[0] })
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	loopback := withLookup(func() []string { return []string{"127.0.0.1"} })
	secure := func(host string, pairs ...string) ConnectOption {
		common := []string{"QUORATE_SERVER", host + ":" + port, "QUORATE_CA", ca, "QUORATE_CERT", filepath.Join(directory, "client.pem")}
		return withVariables(append(common, pairs...)...)
	}
	for want, variables := range map[string]ConnectOption{
		"not other.test":       secure("other.test"),
		"certificate required": secure("quorate.test", "QUORATE_CERT", ""),
		"QUORATE_AUTH":         secure("quorate.test", "QUORATE_AUTH", "unknown:proof"),
	} {
		_, err := Connect(background, loopback, variables)
		if checkMessage(t, err, want); errors.Is(err, ErrUnavailable) {
			t.Errorf("got %v", err)
		}
	}
	mustConnect(t, loopback, secure("other.test", "QUORATE_SERVER_NAME", "quorate.test"))
	conn := mustConnect(t, loopback, secure("quorate.test", "QUORATE_AUTH", "digest:user:password\n"))
	lock := NewLock(conn, "/lock", WithACL(zk.DigestACL(zk.PermAll, "user", "password")))
	check(t, lock.Run(background, func(ctx context.Context, _ int64) error {
		ensemble.Expire(conn.SessionID())
		return untilStopped(ctx)
	}), ErrLost)
	check(t, lock.Run(background, nothing), nil)
}

func TestConnectFollowsANameToItsNewAddress(t *testing.T) {
	t.Parallel()
	ensemble, old := quoratetest.Config{Servers: 1}.Start(t), listen(t, "127.0.0.1:0")
	_, port, _ := net.SplitHostPort(old.Addr().String())
	for _, listener := range []net.Listener{old, listen(t, "127.0.0.2:"+port)} {
		go relay(listener, func() string { return ensemble.Servers[0] })
	}
	var ip atomic.Value
	ip.Store("127.0.0.1")
	conn := mustConnect(t, WithServers("quorate.test:"+port), withLookup(func() []string { return []string{ip.Load().(string)} }))
	check(t, NewLock(conn, "/lock").Run(background, func(ctx context.Context, _ int64) error {
		ip.Store("127.0.0.2")
		old.Close()
		eventually(func() bool { return conn.Server() == "127.0.0.2:"+port || ctx.Err() != nil })
		return ctx.Err()
	}), nil)
}

func TestANewSessionDoesNotUseARememberedAddress(t *testing.T) {
	t.Parallel()
	ensemble, old := quoratetest.Config{Servers: 1}.Start(t), listen(t, "127.0.0.1:0")
	_, port, _ := net.SplitHostPort(old.Addr().String())
	for _, listener := range []net.Listener{old, listen(t, "127.0.0.2:"+port)} {
		go relay(listener, func() string { return ensemble.Servers[0] })
	}
	var isSlow atomic.Bool
	answered := make(chan struct{})
	conn := mustConnect(t, WithServers("silent.test:"+port, "quorate.test:"+port), func(s *settings) {
		s.lookup = func(ctx context.Context, name string) ([]string, error) {
			if name == "silent.test" {
				<-ctx.Done()
				return nil, ctx.Err()
			} else if !isSlow.Load() {
				return []string{"127.0.0.1"}, nil
			}
			<-answered
			return []string{"127.0.0.2"}, nil
		}
	})
	session := conn.SessionID()
	isSlow.Store(true)
	ensemble.Expire(session)
	eventually(func() bool { return conn.SessionID() != session })
	eventually(func() bool { return conn.SessionID() != 0 || conn.Server() == "quorate.test:"+port })
	close(answered)
	eventually(func() bool { return conn.State() == zk.StateHasSession })
	if conn.Server() == old.Addr().String() {
		t.Error("the new session is at the remembered address")
	}
}

func TestARoundTriesEveryAddressOnceAndOutlastsAFailedLookup(t *testing.T) {
	var failure atomic.Pointer[error]
	failure.Store(new(error))
	h := &hosts{lookup: func(context.Context, string) ([]string, error) { return []string{"127.0.0.1", "::1"}, *failure.Load() }}
	check(t, h.Init([]string{"a:1", "b:2"}), nil)
	eventually(func() bool { return len(h.resolve()) == 4 })
	failure.Store(&io.EOF)
	for round := range 3 {
		seen := map[string]bool{}
		for at := range 4 {
			address, isNewRound := h.Next()
			if seen[address] || isNewRound != (round > 0 && at == 0) {
				t.Errorf("round %d: got %s, %v after %v", round, address, isNewRound, seen)
			}
			seen[address] = true
		}
	}
}

func TestConnectLeavesAHandshakeThatHangs(t *testing.T) {
	t.Parallel()
	ensemble, silent := quoratetest.Config{Servers: 1}.Start(t), listen(t, "127.0.0.1:0")
	_, port, _ := net.SplitHostPort(silent.Addr().String())
	go relay(listen(t, "127.0.0.2:"+port), func() string { return ensemble.Servers[0] })
	var lookups atomic.Int64
	mustConnect(t, WithServers("quorate.test:"+port), withLookup(func() []string { return []string{"127.0.0.1", "127.0.0.2"}[:min(lookups.Add(1), 2)] }))
}

func TestClosingAConnectionFromConnectSignalsTheWork(t *testing.T) {
	t.Parallel()
	var events atomic.Int64
	conn := mustConnect(t, WithServers(quoratetest.Config{Servers: 1}.Start(t).Servers...), WithClientOptions(zk.WithEventCallback(func(zk.Event) { events.Add(1) })))
	lock := NewLock(conn, "/lock")
	check(t, lock.Run(background, func(ctx context.Context, _ int64) error {
		if conn.Close(); !isClosed(lock.target.session.closed) || events.Load() == 0 {
			t.Errorf("Close was not noticed, or the callback got only %d events", events.Load())
		}
		return untilStopped(ctx)
	}), ErrLost)
	check(t, NewLock(conn, "/lock").Run(background, nil), zk.ErrConnectionClosed)
}

func TestAMovedNameIsToldFromAnOutage(t *testing.T) {
	for _, it := range []struct {
		why, name, movedTo string
		early, late        bool
	}{
		{"an outage", "a.test", "10.0.0.1", false, false},
		{"a move", "a.test", "10.0.0.2", true, true},
		{"a name that is gone", "a.test", "", false, true},
		{"no name", "", "10.0.0.1", false, true},
		{"a name that cannot move", "ip-10-0-0-1.test", "10.0.0.1", false, true},
	} {
		current := "10.0.0.1"
		names := serverNames{
			reverse: func(context.Context, string) ([]string, error) { return strings.Fields(it.name), nil },
			forward: func(context.Context, string) ([]string, error) { return strings.Fields(current), nil },
			byIP:    map[string][]string{},
		}
		names.learn(current)
		if current = it.movedTo; names.isStranded(time.Minute) != it.early || names.isStranded(unexplainedMax) != it.late {
			t.Errorf("%s is misjudged", it.why)
		}
	}
}
