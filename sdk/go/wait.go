package quorate

// The caller's wait for a grant, and the reasons for a refusal.

import (
	"errors"
	"fmt"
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
	var overdue, expired <-chan time.Time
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
	for {
		select {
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
