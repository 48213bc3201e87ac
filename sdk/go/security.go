package quorate

// TLS and logins from the CLI's variables. No error quotes QUORATE_AUTH, which contains a password.

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"unicode"
)

type security struct {
	ca, cert, key, serverName string
	// config is the last one that could be loaded. It is nil without TLS.
	config atomic.Pointer[tls.Config]

	mutex sync.Mutex
	// logins has those of QUORATE_AUTH, and those that a server has accepted from the program's AddAuth.
	logins []login
}

type login struct{ scheme, proof string }

func readSecurity(variable func(string) string) (s *security, err error) {
	s = &security{ca: variable("QUORATE_CA"), cert: variable("QUORATE_CERT"), key: variable("QUORATE_KEY"), serverName: variable("QUORATE_SERVER_NAME")}
	for _, name := range []string{"QUORATE_CERT", "QUORATE_KEY", "QUORATE_SERVER_NAME"} {
		if s.ca == "" && variable(name) != "" {
			return nil, fmt.Errorf("%s requires TLS: also set QUORATE_CA to the CA certificate", name)
		}
	}
	if s.key != "" && s.cert == "" {
		return nil, errors.New("QUORATE_KEY requires a certificate: also set QUORATE_CERT")
	}
	if s.logins, err = readLogins(variable("QUORATE_AUTH")); err != nil {
		return nil, fmt.Errorf("QUORATE_AUTH: %w", err)
	}
	if s.ca != "" {
		err = s.load()
	}
	return s, err
}

func (s *security) String() string {
	return fmt.Sprintf("QUORATE_CA=%q, QUORATE_CERT=%q and QUORATE_SERVER_NAME=%q", s.ca, s.cert, s.serverName)
}

func (s *security) allLogins() []login {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return slices.Clone(s.logins)
}

// addLogin returns true if the login is new.
func (s *security) addLogin(it login) bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	isNew := !slices.Contains(s.logins, it)
	if isNew {
		s.logins = append(s.logins, it)
	}
	return isNew
}

func (s *security) load() error {
	authorities, err := os.ReadFile(s.ca)
	if err != nil {
		return fmt.Errorf("cannot read QUORATE_CA: %w", err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	if !config.RootCAs.AppendCertsFromPEM(authorities) {
		return fmt.Errorf("QUORATE_CA: %s contains no PEM certificate", s.ca)
	}
	if s.cert != "" {
		key := cmp.Or(s.key, s.cert)
		own, err := tls.LoadX509KeyPair(s.cert, key)
		if err != nil {
			return fmt.Errorf("QUORATE_CERT: cannot load the certificate %s with the key in %s: %w", s.cert, key, err)
		}
		// Go would silently withhold a certificate whose CA the server does not list.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }
	}
	s.config.Store(config)
	return nil
}

// wrap adds TLS if that is configured. It reads the files again, because certificates are renewed while a program runs.
func (s *security) wrap(plain net.Conn, host string) net.Conn {
	if s.ca == "" {
		return plain
	}
	_ = s.load()
	config := s.config.Load().Clone()
	config.ServerName = cmp.Or(s.serverName, host)
	return tls.Client(plain, config)
}

// isBlank also covers a byte order mark, and the zero-width characters of text that was copied from a web page.
func isBlank(r rune) bool {
	return unicode.IsSpace(r) || r == '\u200b' || r == '\u2060' || r == '\ufeff'
}

func readLogins(value string) (logins []login, err error) {
	file, isFile := strings.CutPrefix(strings.TrimFunc(value, isBlank), "@")
	if value == "" {
		return nil, nil
	} else if !isFile {
		return appendLogin(nil, strings.TrimRight(strings.TrimLeftFunc(value, isBlank), "\r\n"))
	}
	if rest, isInHome := strings.CutPrefix(file, "~/"); isInHome {
		home, _ := os.UserHomeDir()
		file = filepath.Join(home, rest)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	if strings.Contains(string(text), "LoginModule") {
		return nil, fmt.Errorf("%s is a JAAS file: %w", file, errNoSASL)
	}
	for at, line := range strings.Split(string(text), "\n") {
		// Trailing spaces are part of a password.
		line = strings.TrimSuffix(strings.TrimLeftFunc(line, isBlank), "\r")
		if quoted := strings.TrimFunc(line, isBlank); len(quoted) > 1 && quoted[0] == '"' && quoted[len(quoted)-1] == '"' {
			line = quoted[1 : len(quoted)-1]
		} else if line == "" || line[0] == '#' {
			continue
		}
		if logins, err = appendLogin(logins, line); err != nil {
			return nil, fmt.Errorf("%s: line %d: %w", file, at+1, err)
		}
	}
	if len(logins) == 0 {
		return nil, fmt.Errorf("%s contains no credentials: add a line such as digest:user:password", file)
	}
	return logins, nil
}

var errNoSASL = errors.New("go-zookeeper cannot log in with SASL or Kerberos: use digest:user:password, or a client certificate")

func appendLogin(logins []login, text string) ([]login, error) {
	scheme, proof, _ := strings.Cut(text, ":")
	switch scheme = strings.TrimFunc(scheme, isBlank); {
	case scheme == "sasl", scheme == "scram", scheme == "kerberos":
		return nil, errNoSASL
	case scheme == "etcd":
		// This is the CLI's login for the etcd port.
		return logins, nil
	case proof == "", strings.Contains(proof, ":") && scheme != "digest" && scheme != "x509" && scheme != "ip":
		return nil, errors.New("expected a scheme and credentials, such as digest:user:password")
	}
	return append(logins, login{scheme, proof}), nil
}
