package testserver

import (
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestRequestsThatAreTooLargeGetEtcdsErrors(t *testing.T) {
	client := connect(t, start(t, 1, "")).Client
	if _, err := client.Put(t.Context(), "a", strings.Repeat("x", 1_600_000)); !errors.Is(err, rpctypes.ErrRequestTooLarge) {
		t.Error(err)
	}
	if _, err := client.Put(t.Context(), "a", strings.Repeat("x", 3<<20)); status.Code(err) != codes.ResourceExhausted {
		t.Error(err)
	}
	response, err := client.Put(t.Context(), "a", strings.Repeat("x", 1_500_000))
	if err != nil || response.Header.Revision != 2 {
		t.Error(response, err)
	}
}

// Clients of the two that live on go through a mutex, an election and the server's own lock, all of one name.
func TestLocksOfAllKindsExcludeEachOtherWhileTheLeaderIsKilled(t *testing.T) {
	const turns = 60
	servers := start(t, 3, "")
	state, err := connect(t, servers).Status(t.Context(), servers[0].endpoint)
	must(t, err)
	leader := servers[state.Leader-1]
	var inside, done atomic.Int64
	var all sync.WaitGroup
	for _, own := range servers {
		if own == leader {
			continue
		}
		client := connect(t, []server{own}).Client
		for kind := range 3 {
			session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
			must(t, err)
			all.Go(func() {
				for range turns {
					leave, err := enter(t, kind, session)
					if err == nil {
						if inside.Add(1) != 1 {
							t.Error("two at once")
						}
						err = increment(t, client)
						if done.Add(1) == turns {
							_ = leader.process.Process.Kill()
						}
						inside.Add(-1)
						err = errors.Join(err, leave())
					}
					if err != nil {
						t.Error(err)
						_ = session.Close()
						return
					}
				}
			})
		}
	}
	all.Wait()
	count, err := connect(t, servers).KV.Get(t.Context(), "count")
	must(t, err)
	if got := string(count.Kvs[0].Value); got != strconv.Itoa(6*turns) {
		t.Errorf("counted %s", got)
	}
}

func enter(t *testing.T, kind int, session *concurrency.Session) (leave func() error, err error) {
	ctx := t.Context()
	switch kind {
	case 0:
		mutex := concurrency.NewMutex(session, "door")
		return func() error { return mutex.Unlock(ctx) }, mutex.Lock(ctx)
	case 1:
		election := concurrency.NewElection(session, "door")
		return func() error { return election.Resign(ctx) }, election.Campaign(ctx, "me")
	}
	locks := v3lockpb.NewLockClient(session.Client().ActiveConnection())
	held, err := locks.Lock(ctx, &v3lockpb.LockRequest{Name: []byte("door"), Lease: int64(session.Lease())})
	return func() error {
		_, err := locks.Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.Key})
		return err
	}, err
}

// It reads and then writes, which loses counts unless the lock holds and reads are linearizable.
func increment(t *testing.T, client *clientv3.Client) error {
	before, err := client.Get(t.Context(), "count")
	if err != nil {
		return err
	}
	count := 0
	for _, pair := range before.Kvs {
		count, _ = strconv.Atoi(string(pair.Value))
	}
	_, err = client.Put(t.Context(), "count", strconv.Itoa(count+1))
	return err
}
