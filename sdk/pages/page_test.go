package main

// Calls the functions of docs/recipes/go.md.

import (
	"bytes"
	"context"
	"testing"
	"time"

	quorate "quorate/sdk/go"
	"quorate/sdk/go/quoratetest"
)

func TestTheExamplesRun(t *testing.T) {
	t.Setenv("QUORATE_SERVER", quoratetest.Config{Servers: 1}.Start(t).Servers[0])
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	conn, err := quorate.Connect(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	records := func(path, part string) bool {
		data, _, _ := conn.Get(path)
		return bytes.Contains(data, []byte(part))
	}
	go func() {
		for ctx.Err() == nil && !records("/leader/billing", "holderIdentity") {
			time.Sleep(10 * time.Millisecond)
		}
		cancel()
	}()
	if err := Serve(ctx); err != nil {
		t.Fatal(err)
	}
	if !records("/locks/report", `"released":true`) || !records("/jobs/invoices", `"state":"done"`) {
		t.Error("the lock or the job has not run")
	}
}
