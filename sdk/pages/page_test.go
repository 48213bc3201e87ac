package jobs

// Calls the functions of docs/recipes/go.md.

import (
	"bytes"
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

func TestTheExamplesRun(t *testing.T) {
	conn, _, err := zk.Connect(quoratetest.Config{Servers: 1}.Start(t).Servers, 40*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := Report(context.Background(), conn); err != nil {
		t.Fatal(err)
	}
	records := func(part string) bool {
		data, _, _ := conn.Get("/leader/billing")
		return bytes.Contains(data, []byte(part))
	}
	go func() {
		for !records("holderIdentity") {
			time.Sleep(10 * time.Millisecond)
		}
		_ = syscall.Kill(syscall.Getpid(), syscall.SIGTERM)
	}()
	if err := Lead(conn); err != nil {
		t.Fatal(err)
	}
}
