// The conformance suite's driver for Go. sdk/README.md describes its arguments and events.
package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/go-zookeeper/zk"
	quorate "quorate/sdk/go"
)

var (
	connect, path, identity, witness = os.Args[1], os.Args[2], os.Args[3], os.Args[5]
	timeoutMs, rounds                = must(strconv.Atoi(os.Args[4])), must(strconv.Atoi(os.Args[6]))
	commands                         = make(chan string)
	errWork                          = errors.New("the work failed")
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func has(option string) bool { return slices.Contains(strings.Split(os.Args[7], ","), option) }

func work(ctx context.Context, token int64) error {
	file := must(os.Open(witness))
	if syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		fmt.Println("overlap")
	}
	fmt.Println("start", token)
	var command string
	select {
	case command = <-commands:
	case <-ctx.Done():
		fmt.Println("signal")
		command = <-commands
	}
	file.Close()
	fmt.Println("end")
	if command == "fail" {
		return errWork
	}
	return nil
}

func conclude(err error) {
	switch {
	case err == nil:
		fmt.Println("result ok")
	case errors.Is(err, quorate.ErrLost):
		fmt.Println("result lost")
	case errors.Is(err, errWork):
		fmt.Println("result failed")
	case errors.Is(err, quorate.ErrNotAcquired):
		fmt.Println("result busy")
	case errors.Is(err, quorate.ErrUnavailable):
		fmt.Println("result unavailable")
	case errors.Is(err, quorate.ErrIncompatiblePath):
		fmt.Println("result refused")
	default:
		log.Fatal(err)
	}
}

func lead(election *quorate.Election) error {
	go func() {
		for election.IsLive() {
			time.Sleep(20 * time.Millisecond)
		}
		fmt.Println("unhealthy")
	}()
	ctx, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	return election.Run(ctx, work)
}

func holdPlain(conn *zk.Conn) error {
	lock := zk.NewLock(conn, path, zk.WorldACL(zk.PermAll))
	must(0, lock.Lock())
	token := must(conn.Set(path, nil, -1)).Mzxid
	return errors.Join(work(context.Background(), token), lock.Unlock())
}

func dial(network, address string, timeout time.Duration) (net.Conn, error) {
	own := os.Getenv("QUORATE_CERT")
	if own == "" {
		return net.DialTimeout(network, address, timeout)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(own, own))}}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("QUORATE_CA"))))
	return tls.DialWithDialer(&net.Dialer{Timeout: timeout}, network, address, config)
}

func open() *zk.Conn {
	// go-zookeeper has no default session timeout.
	timeout := cmp.Or(time.Duration(timeoutMs)*time.Millisecond, 10*time.Second)
	if has("connect") {
		options := []quorate.ConnectOption{quorate.WithServers(connect)}
		if timeoutMs != 0 {
			options = append(options, quorate.WithSessionTimeout(timeout))
		}
		return must(quorate.Connect(context.Background(), options...))
	}
	conn, _, err := zk.Connect(strings.Split(connect, ","), timeout, zk.WithDialer(dial))
	return must(conn, err)
}

func main() {
	conn := open()
	go func() {
		for input := bufio.NewScanner(os.Stdin); input.Scan(); {
			if words := strings.Fields(input.Text()); len(words) > 1 {
				go runJob(conn, words[0], words[1], must(strconv.Atoi(words[2])))
			} else {
				commands <- input.Text()
			}
		}
		os.Exit(0)
	}()
	for conn.State() != zk.StateHasSession {
		time.Sleep(10 * time.Millisecond)
	}
	fmt.Println("ready")
	options := []quorate.Option{quorate.WithIdentity(identity)}
	if has("kazoo") {
		options = append(options, quorate.WithKazooNames())
	}
	if has("idle") {
		options = append(options, quorate.WithDeleteWhenIdle())
	}
	if has("tolerate") {
		options = append(options, quorate.WithExitOnOverrun(false))
	}
	if has("elect") {
		conclude(lead(quorate.NewElection(conn, path, options...)))
		select {}
	}
	// Creating a lock starts the library's heartbeat, which a plain client must not have.
	var lock *quorate.Lock
	if !has("plain") {
		lock = quorate.NewLock(conn, path, options...)
	}
	for range rounds {
		switch {
		case has("plain"):
			conclude(holdPlain(conn))
		case has("try"):
			conclude(lock.TryRun(context.Background(), 0, work))
		case has("wait"):
			conclude(lock.TryRun(context.Background(), time.Second, work))
		default:
			conclude(lock.Run(context.Background(), work))
		}
	}
	select {}
}
