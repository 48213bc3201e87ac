package quorate

// The requests of a holder while its work runs: record the grant, and watch for a revocation or a loss.

import (
	"time"

	"github.com/go-zookeeper/zk"
)

// Work that ends within this time needs no watch, and its release is the only write of the record.
const brief = 10 * time.Millisecond

func (c *contender) hold() {
	if await(c.ended, brief) {
		return
	}
	go c.supervise()
	// A watch that has not fired is kept, because go-zookeeper cannot remove one.
	var nodeChanged, companionChanged, recordChanged <-chan zk.Event
	isRecorded := false
	for !isClosed(c.ended) && !isClosed(c.session.closed) {
		var err error
		var data []byte
		var stat *zk.Stat
		request := ""
		switch {
		case nodeChanged == nil:
			data, _, nodeChanged, err = c.conn.GetW(c.node())
			request = string(data)
		case companionChanged == nil && c.companion != "":
			// kazoo would take the lock if only the companion were deleted.
			_, _, companionChanged, err = c.conn.GetW(c.path + "/" + c.companion)
		case recordChanged == nil && c.recipe == recipeElection:
			data, stat, recordChanged, err = c.conn.GetW(c.path)
			if c.record, err = c.parse(data, stat, err); err == nil {
				request = c.record.request()
			}
		case !isRecorded:
			err = c.recordGrant()
			isRecorded = err == nil
			c.identifySuccessor()
		default:
			select {
			case <-nodeChanged:
				nodeChanged = nil
			case <-companionChanged:
				companionChanged = nil
			case <-recordChanged:
				recordChanged = nil
			case <-c.ended:
			case <-c.session.closed:
			}
		}
		switch reason := revocation(request); {
		case reason != "":
			c.locked(func() { c.stop("requested", reason) })
		case err == nil, err == zk.ErrBadVersion:
		case isTransient(err):
			c.locked(c.check)
			time.Sleep(retryPause)
		case err == zk.ErrNoNode:
			c.locked(func() { c.check(); c.lose("the holder's znode was deleted") })
			return
		default:
			c.locked(func() { c.stop(causeUnconfirmed, "cannot watch the lock: "+err.Error()) })
			return
		}
	}
}

func (c *contender) recordGrant() error {
	r, err := c.takeRecord()
	if err == nil && r.holder() != c.name {
		r, err = c.write(r.granted(c.name, c.identity, c.session.timeout(), c.granted.token))
	}
	c.record = r
	if err != nil && err != zk.ErrBadVersion && err != zk.ErrNoNode && !isTransient(err) {
		c.log().Warn("cannot record the holder", "path", c.path, "error", err)
		return nil
	}
	return err
}
