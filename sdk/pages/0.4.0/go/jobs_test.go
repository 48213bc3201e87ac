package jobs

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	quorate "quorate/sdk/go"
	"quorate/sdk/go/quoratetest"
)

func TestPartitionedHolderStops(t *testing.T) {
	link := quoratetest.Start(t).Link()
	conn, _, err := zk.Connect(link.Servers, 6*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	err = quorate.NewLock(conn, "/locks/report").Run(context.Background(), func(ctx context.Context, _ int64) error {
		link.Cut()
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, quorate.ErrStopped) {
		t.Fatalf("got %v", err)
	}
}
