package quorate

// The requests of a job's attempt once it has the lock: record the run, and then its result.

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/internal/rules"
)

// A jobHolder is used by one goroutine at a time.
type jobHolder struct {
	*tenure
	job     *PeriodicJob
	request rules.Call
	// createdMs is the servers' time at the creation of the holder's znode.
	createdMs int64
	// period is set once the attempt may be in the record.
	period string
	// notices are those of a commit whose response was lost. The next decision does not repeat them.
	notices []rules.Notice
}

func (h *jobHolder) runner() *rules.Runner {
	serversMs := h.createdMs + (now() - h.grant.createdAt).Milliseconds()
	return &rules.Runner{Identity: h.identity, Token: h.grant.token, ServersMs: rules.ClampMs(serversMs)}
}

// begin decides and stores the change, provided that the holder's znode exists. It is safe to repeat.
func (h *jobHolder) begin() (v rules.Verdict, err error) {
	if err := h.syncFirstSession(); err != nil {
		return v, err
	}
	for {
		exists, stat, err := h.session.conn.Exists(h.grant.node)
		if err != nil {
			return v, err
		} else if !exists {
			return v, fmt.Errorf("%w: %s: the holder's znode is gone", ErrLost, h.path)
		}
		h.createdMs = stat.Ctime
		store := jobStore{job: h.job, conn: h.session.conn}
		if err := store.read(); err != nil {
			return v, err
		}
		v = store.decide(h.request, h.runner())
		h.period = cmp.Or(v.Decision.Period, h.period)
		if len(v.Notices) == 0 {
			v.Notices = h.notices
		}
		if err = store.commit(&zk.CheckVersionRequest{Path: h.grant.node, Version: -1}); isTransient(err) {
			h.notices = v.Notices
		}
		if !isConflict(err) {
			return v, err
		}
	}
}

// syncFirstSession lets the work read the last holder's writes through the program's connection, whose server may lag.
// If that connection has no server, the lock passes on, because this host would otherwise block all others.
func (h *jobHolder) syncFirstSession() error {
	first := h.job.lock.session
	if first == h.session {
		return nil
	}
	ctx, cancel := context.WithTimeout(h.ctx, first.timeout())
	defer cancel()
	_, err := retry(ctx, first, func() (string, error) { return first.conn.Sync(h.job.path) })
	if err != nil && ctx.Err() != nil && h.ctx.Err() == nil {
		h.locked(func() { h.stop(causeUnconfirmed, "the connection's first session cannot reach a server") })
	}
	return err
}

// finish records the result through any outage, even in a new session, unless another attempt at the period has begun.
func (h *jobHolder) finish(outcome rules.Outcome, took time.Duration) error {
	runner := h.runner()
	_, err := persist(context.Background(), h.session, func() (bool, error) {
		// The server of a new session may not have the run yet.
		if _, err := h.session.conn.Sync(h.job.path); err != nil {
			return false, err
		}
		for {
			store := jobStore{job: h.job, conn: h.session.conn}
			if err := store.read(); err != nil {
				return false, err
			}
			if !store.Finish(h.period, runner, outcome, took.Milliseconds()) {
				return false, fmt.Errorf("%w: %s: another attempt has begun", ErrLost, h.path)
			}
			if err := store.commit(); !isConflict(err) {
				return false, err
			}
		}
	})
	return err
}
