// A Go service that calls the job from a ticker, or runs its loop inside a leader's term.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	quorate "quorate/sdk/go"
)

// bill does not read ctx unless the ledger orders it to.
func bill(ctx context.Context, run quorate.JobRun) error {
	ledger, err := net.Dial("tcp", os.Getenv("LEDGER"))
	if err != nil {
		return err
	}
	defer ledger.Close()
	var order string
	fmt.Fprintln(ledger, os.Getenv("HOST"), os.Getpid(), run.Period, run.Attempt)
	fmt.Fscanln(ledger, &order)
	switch {
	case order == "check" && ctx.Err() != nil:
		io.WriteString(ledger, "stopped")
		return ctx.Err()
	case order == "check", order == "bill":
		io.WriteString(ledger, "billed")
		return nil
	}
	io.WriteString(ledger, "failed")
	return errors.New("the ledger has failed the run")
}

func seconds(name string) time.Duration {
	duration, _ := time.ParseDuration(os.Getenv(name) + "s")
	return duration
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	conn, err := quorate.Connect(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	options := append(newOptions(), quorate.WithOffset(seconds("OFFSET")), quorate.WithRetryAfter(time.Second))
	job := quorate.NewPeriodicJob(conn, os.Getenv("JOB"), options...)
	log.Print("the host is ready")

	if path := os.Getenv("ELECTION"); path != "" {
		lead := func(ctx context.Context, _ int64) error { return job.Run(ctx, seconds("EVERY"), bill) }
		if err := quorate.NewElection(conn, path).Run(ctx, lead); err != nil {
			log.Fatal(err)
		}
		return
	}
	for ticks := time.Tick(time.Second); ctx.Err() == nil; <-ticks {
		if _, err := job.RunOnce(ctx, seconds("EVERY"), bill); err != nil {
			log.Print(err)
		}
	}
}
