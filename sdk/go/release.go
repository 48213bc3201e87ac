package quorate

// Deletes a contender's znodes. One transaction releases the lock, grants it to the successor, and queues the next waiter of the line.

import (
	"time"
	"unicode/utf8"

	"github.com/go-zookeeper/zk"
)

const (
	// identitiesMax limits the identities that a connection remembers. Forgetting one costs a read.
	identitiesMax = 256
	// withdrawalsMax limits the conditional deletes of a waiter, which the handovers of a busy lock can defeat.
	withdrawalsMax = 3
)

// A successor is the contender behind the holder. It can be granted the lock once its identity is known.
type successor struct {
	child
	identity string
}

func (c *contender) successorIn(v view) successor {
	if len(v.queue) < 2 || v.queue[0].name != c.name || c.recipe != recipeLock || v.queue[1].recipe != "" || v.queue[1].mark() == "" {
		return successor{}
	}
	return successor{child: v.queue[1]}
}

// identifySuccessor returns true if there is a successor that accepts a grant.
func (c *contender) identifySuccessor() bool {
	next, s := &c.successor, c.session
	if next.name == "" || next.identity != "" {
		return next.name != ""
	}
	key := next.mark()[:markDigits/2]
	s.mutex.Lock()
	next.identity = s.identities[key]
	s.mutex.Unlock()
	if next.identity != "" {
		return true
	}
	// go-zookeeper's Lock has the same names, but no data.
	data, _, err := c.conn.Get(c.path + "/" + next.name)
	if err != nil || len(data) == 0 || !utf8.Valid(data) || requestPattern.Match(data) {
		*next = successor{}
		return false
	}
	if next.identity = string(data); digest(next.identity) == key {
		s.mutex.Lock()
		remember(s.identities, identitiesMax, key, next.identity)
		s.mutex.Unlock()
	}
	return true
}

// leave deletes the znode, however long a connection takes. A lost holder's record stays, for the lock delay.
func (c *contender) leave() {
	var mayRecord bool
	c.locked(func() { mayRecord = c.granted.token != 0 && c.loss == "" })
	for pause := retryPause; c.name != "" || c.isUnsure; {
		if isClosed(c.session.closed) {
			c.loseIfHeld("the connection was closed before the release")
			return
		}
		err := c.find()
		if err == nil && c.name != "" {
			err = c.delete(mayRecord)
		}
		switch {
		case err == nil, err == zk.ErrBadVersion:
		case isTransient(err):
			await(c.session.closed, retryPause)
		case mayRecord:
			mayRecord = false
		default:
			c.log().Warn("cannot delete a contender", "path", c.path, "error", err)
			if err == zk.ErrNoAuth {
				return
			}
			pause = min(2*pause, 10*time.Second)
			await(c.session.closed, pause)
		}
	}
}

func (c *contender) loseIfHeld(reason string) {
	c.locked(func() {
		if c.grant.token != 0 {
			c.lose(reason)
		}
	})
}

func (c *contender) delete(mayRecord bool) (err error) {
	if c.granted.token == 0 {
		return c.withdraw()
	}
	var r *record
	if !mayRecord {
		_, err = c.deleteWith()
	} else if r, err = c.takeRecord(); err == nil {
		err = c.release(r)
	}
	if err == nil {
		c.setNames(nil)
	}
	if err != zk.ErrNoNode {
		return err
	}
	// Only the record can tell whether an earlier attempt, whose response was lost, has deleted the znode.
	if r, err = c.parse(c.conn.Get(c.path)); isTransient(err) {
		return err
	}
	if err != nil || !r.hasRelease(c.granted.token) {
		c.loseIfHeld("the holder's znode is gone, and no release is recorded")
		c.forget()
	}
	c.setNames(nil)
	return nil
}

// deleteWith deletes the contender and any companion, in one transaction with further requests.
func (c *contender) deleteWith(requests ...any) ([]zk.MultiResponse, error) {
	deletions := []any{&zk.DeleteRequest{Path: c.node(), Version: -1}}
	if c.companion != "" {
		deletions = append(deletions, &zk.DeleteRequest{Path: c.path + "/" + c.companion, Version: -1})
	}
	return c.multi(append(deletions, requests...)...)
}

func (c *contender) release(r *record) error {
	if r.holder() != c.name {
		r = r.granted(c.name, c.identity, c.session.timeout(), c.granted.token)
	}
	// The cause no longer changes once the work has ended.
	released := r.released(c.granted.token, c.cause, c.reason)
	r = released
	var extras []any
	// A grant would hide any other cause from the history. With a lock delay, a successor that never starts would count as lost.
	if c.cause == "released" && !field[bool](r, "hasLockDelay") && c.identifySuccessor() {
		r = r.granted(c.successor.name, c.successor.identity, c.session.timeout(), 0)
		extras = append(extras, &zk.CheckVersionRequest{Path: c.path + "/" + c.successor.name, Version: -1})
	}
	var next *contender
	if !c.isReplaced {
		// A separate create would delay the successor's reads, because a session's requests are answered in order.
		if next = c.line.replace(false); next != nil {
			c.isReplaced = true
			extras = append(extras, next.creations(c.owner)...)
		}
	}
	results, err := c.deleteWith(append([]any{c.update(r)}, extras...)...)
	if err == nil && c.successor.name != "" {
		c.line.noteSuccessor()
	}
	if next != nil {
		next.noteCreation(results, c.owner, err)
		go next.run()
	}
	if len(extras) > 0 && err != nil && err != zk.ErrBadVersion && !isTransient(err) {
		c.successor = successor{}
		_, err = c.deleteWith(c.update(released))
	}
	return err
}

// withdraw deletes the znode of a contender that has not started work. If it has been granted the lock meanwhile, it records
// a release, so that it is not taken for a lost holder.
func (c *contender) withdraw() error {
	err := zk.ErrBadVersion
	for attempt := 0; attempt < withdrawalsMax && err == zk.ErrBadVersion; attempt++ {
		var r *record
		if r, err = c.takeRecord(); err != nil {
			break
		}
		var condition any = &zk.CheckVersionRequest{Path: c.path, Version: r.version}
		if r.holder() == c.name {
			condition = c.update(r.released(r.token(), "released", "the contender had stopped waiting"))
		}
		_, err = c.deleteWith(condition)
	}
	if err != nil && err != zk.ErrNoNode && !isTransient(err) {
		_, err = c.deleteWith()
	}
	if err == zk.ErrNoNode {
		c.forget()
	} else if err != nil {
		return err
	}
	c.setNames(nil)
	return nil
}
