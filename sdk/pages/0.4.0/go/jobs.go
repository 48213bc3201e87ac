package jobs

import (
	"context"
	"fmt"
	"os/signal"
	"syscall"
	"time"

	"github.com/go-zookeeper/zk"
	quorate "quorate/sdk/go"
)

func Report(ctx context.Context, conn *zk.Conn) error {
	lock := quorate.NewLock(conn, "/locks/report")
	return lock.Run(ctx, func(ctx context.Context, token int64) error {
		for part := range 8 {
			if ctx.Err() != nil { // the stop signal
				return context.Cause(ctx)
			}
			fmt.Println("writing part", part, "with token", token)
		}
		return nil
	})
}

func Lead(conn *zk.Conn) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	election := quorate.NewElection(conn, "/leader/billing")
	return election.Run(ctx, func(ctx context.Context, token int64) error {
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(time.Second):
				fmt.Println("billing with token", token)
			}
		}
	})
}
