package quorate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/go-zookeeper/zk"
)

// An Election is one candidate in a leader election.
type Election struct {
	target               *target
	tenure               atomic.Pointer[tenure]
	isRunning, hasFailed atomic.Bool
}

// NewElection returns a candidate for the election at path, which is created when it is first used.
func NewElection(conn *zk.Conn, path string, options ...Option) *Election {
	t := newTarget(conn, path, recipeElection, options)
	if t.err == nil {
		t.session.addresses.start(t)
	}
	return &Election{target: t}
}

// Run calls work once for each term, and campaigns again after a stop signal.
//
// Cancel ctx to shut down: Run then returns nil once the work has returned and the candidate has resigned, unless the work
// has an error of its own or may have overlapped with another leader (ErrLost).
// Work that returns without a stop signal ends the election, with its result.
func (e *Election) Run(ctx context.Context, work Work) error {
	if e.isRunning.Swap(true) {
		return fmt.Errorf("this candidate is already running for %s: create another Election", e.target.path)
	}
	e.hasFailed.Store(false)
	hasFailed := true // Stays true if the work panics.
	defer func() {
		e.hasFailed.Store(hasFailed)
		e.isRunning.Store(false)
	}()
	for {
		term := newTenure(ctx, e.target)
		e.tenure.Store(term)
		var hasStarted bool
		var workErr error
		err := term.run(noLimit, func(ctx context.Context, token int64) error {
			hasStarted = true
			workErr = work(ctx, token)
			return workErr
		})
		own, mayOverlap := cmp.Or(workErr, err), hasStarted && errors.Is(err, ErrLost)
		if ctx.Err() != nil && !mayOverlap && (errors.Is(own, ErrStopped) || isOfContext(ctx, own) || isOfContext(term.ctx, own)) {
			err = nil
		}
		if ctx.Err() != nil || !term.wasStopped() {
			hasFailed = err != nil
			return err
		}
		if err != nil {
			e.target.log().Warn("the term has ended", "path", e.target.path, "error", err)
		}
	}
}

// IsLive is the liveness probe. It is false while work outlives its lease, and after Run has failed. With a connection from
// zk.Connect, it is also false while that is stranded on addresses that the servers no longer have.
func (e *Election) IsLive() bool {
	if s := e.target.session; s != nil && s.addresses.isStranded.Load() {
		return false
	}
	term := e.tenure.Load()
	return !e.hasFailed.Load() && (term == nil || !term.isOverdue.Load() || isClosed(term.ended))
}
