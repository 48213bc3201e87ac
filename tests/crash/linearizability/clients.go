package main

import (
	"context"
	"errors"
	"io"
	"log"
	"net"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const requestTimeout = 4 * time.Second

// A client is connected to one server. After an error it must be closed.
type client interface {
	// create makes an empty register at version 0, unless the key exists.
	create(key string) error
	do(request) (response, error)
	close()
}

type api struct {
	name    string
	connect func(server int) (client, error)
}

var apis = []api{
	{"zookeeper", func(server int) (client, error) { return connectZooKeeper(server) }},
	{"etcd", connectEtcd},
}

type zooKeeperClient struct{ conn *zk.Conn }

// connectZooKeeper starts a new session that never reconnects. A sync and the read after it
// therefore reach the same process, and the client's last zxid cannot hide a stale server.
func connectZooKeeper(server int) (zooKeeperClient, error) {
	var dialed atomic.Bool
	dial := func(network, address string, timeout time.Duration) (net.Conn, error) {
		if dialed.Swap(true) {
			return nil, net.ErrClosed
		}
		return net.DialTimeout(network, address, timeout)
	}
	conn, _, err := zk.Connect([]string{address(server, clientPort)}, 10*time.Second,
		zk.WithDialer(dial), zk.WithLogger(log.New(io.Discard, "", 0)))
	return zooKeeperClient{conn}, err
}

// limit fails the pending request after requestTimeout; the library has no deadlines.
func (c zooKeeperClient) limit() *time.Timer { return time.AfterFunc(requestTimeout, c.conn.Close) }

func (c zooKeeperClient) close() { c.conn.Close() }

func (c zooKeeperClient) create(key string) error {
	defer c.limit().Stop()
	_, err := c.conn.Create(key, []byte{}, 0, zk.WorldACL(zk.PermAll))
	if errors.Is(err, zk.ErrNodeExists) {
		return nil
	}
	return err
}

func (c zooKeeperClient) do(in request) (response, error) {
	defer c.limit().Stop()
	var stat *zk.Stat
	var err error
	value := []byte(in.Value)
	switch in.Kind {
	case read:
		if _, err := c.conn.Sync("/"); err != nil {
			return response{}, err
		}
		value, stat, err = c.conn.Get(in.Key)
	case write:
		stat, err = c.conn.Set(in.Key, value, -1)
	case compareAndSwap:
		stat, err = c.conn.Set(in.Key, value, int32(in.Expected))
	}
	switch {
	case errors.Is(err, zk.ErrBadVersion):
		return response{Outcome: rejected}, nil
	case errors.Is(err, zk.ErrNoNode):
		return response{Outcome: missing}, nil
	case err != nil:
		return response{}, err
	}
	return response{Outcome: succeeded, State: register{string(value), int64(stat.Version)}}, nil
}

// etcdClient subtracts one from etcd's versions, which start at 1.
type etcdClient struct{ conn *clientv3.Client }

func connectEtcd(server int) (client, error) {
	conn, err := clientv3.New(clientv3.Config{
		Endpoints: []string{address(server, etcdPort)},
		Logger:    zap.NewNop(),
	})
	return etcdClient{conn}, err
}

func (c etcdClient) close() { c.conn.Close() }

func (c etcdClient) create(key string) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	absent := clientv3.Compare(clientv3.Version(key), "=", 0)
	_, err := c.conn.Txn(ctx).If(absent).Then(clientv3.OpPut(key, "")).Commit()
	return err
}

func (c etcdClient) do(in request) (response, error) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	switch in.Kind {
	case read:
		got, err := c.conn.Get(ctx, in.Key)
		if err != nil {
			return response{}, err
		}
		return stateOf(got), nil
	case write:
		put, err := c.conn.Put(ctx, in.Key, in.Value, clientv3.WithPrevKV())
		if err != nil {
			return response{}, err
		}
		if put.PrevKv == nil {
			return response{Outcome: missing}, nil
		}
		return response{Outcome: succeeded, State: register{in.Value, put.PrevKv.Version}}, nil
	default:
		txn, err := c.conn.Txn(ctx).
			If(clientv3.Compare(clientv3.Version(in.Key), "=", in.Expected+1)).
			Then(clientv3.OpPut(in.Key, in.Value), clientv3.OpGet(in.Key)).
			Commit()
		if err != nil {
			return response{}, err
		}
		if !txn.Succeeded {
			return response{Outcome: rejected}, nil
		}
		return stateOf((*clientv3.GetResponse)(txn.Responses[1].GetResponseRange())), nil
	}
}

func stateOf(got *clientv3.GetResponse) response {
	if len(got.Kvs) == 0 {
		return response{Outcome: missing}
	}
	kv := got.Kvs[0]
	return response{Outcome: succeeded, State: register{string(kv.Value), kv.Version - 1}}
}
