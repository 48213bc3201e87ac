package quorate

// The caller's wait for a grant, and the reasons for a refusal.

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
)

var (
	errTaken       = errors.New("another contender holds it or is next")
	errUnconfirmed = errors.New("the session is not confirmed yet")
	errNoResponse  = fmt.Errorf("no server has responded: %w", zk.ErrNoServer)
)

// wait enters the line. It returns nil once the lock is granted or the context is done.
//
// An active contender applies the wait limit itself, and only while it is behind another.
func (c *contender) wait() error {
	var overdue, expired, quiet <-chan time.Time
	var busy <-chan struct{}
	if c.limit != noLimit {
		overdue = time.After(max(c.limit, c.session.timeout()))
	}
	if c.session.lines.enter(c) {
		go c.run()
	} else if c.limit != noLimit {
		expired = time.After(c.limit)
	}
	defer c.leaveLine()
	wasBusy := c.line.whenBusy()
	if c.limit > c.session.timeout() {
		quiet = time.After(c.session.timeout())
	}
	for {
		select {
		case <-quiet:
			quiet = time.After(c.logOutage(c.path, &c.line.outage))
		case err := <-c.decided:
			return err
		case <-c.ctx.Done():
			return nil
		case <-expired:
			busy = c.line.whenBusy()
		case <-busy:
			if busy = nil; !c.session.isResponsive() {
				// The lock may have been released since the connection failed.
				expired = time.After(retryPause)
			} else if c.leaveLine() {
				return c.refusal(errTaken)
			}
		case <-overdue:
			// A request that is in flight when the limit passes is no evidence against the servers.
			if isClosed(wasBusy) && c.session.isResponsive() {
				return c.refusal(errTaken)
			}
			if obstacle := *c.obstacle.Load(); obstacle != errTaken && c.session.isConnected() {
				return c.refusal(obstacle)
			}
			return c.refusal(errNoResponse)
		}
	}
}

// logOutage explains a wait once no server has responded for a session timeout. The waiters of a path share logged, so that
// an outage appears once. It returns the time until the next check.
func (t *target) logOutage(path string, logged *atomic.Int64) time.Duration {
	since, timeout := t.session.lastAnswer(), t.session.timeout()
	if left := since + timeout - now(); left > 0 {
		return left
	}
	if logged.Swap(int64(since)) != int64(since) {
		t.log().Warn("waiting for a server", "path", path, "error", t.session.transport.cause())
	}
	return timeout
}

// leaveLine returns true if the contender was not active yet, so that nothing remains to be released.
func (c *contender) leaveLine() bool {
	isRemoved := c.line.remove(c)
	if isRemoved {
		close(c.left)
	}
	return isRemoved
}

func (c *contender) remaining() time.Duration { return c.limit - time.Since(c.begun) }

func (c *contender) refusal(obstacle error) error {
	// Programs take ErrNotAcquired to mean that another instance does the work.
	kind := ErrUnavailable
	if obstacle == errTaken {
		kind = ErrNotAcquired
	}
	return fmt.Errorf("%w: %s after %v: %w", kind, c.path, time.Since(c.begun).Round(time.Millisecond), obstacle)
}
