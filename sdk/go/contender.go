package quorate

// One contender's requests, on a goroutine of its own: queue and take the lock. hold.go and release.go continue from there.
//
// Callers wait only for the tenure's events, so their time limits hold whatever the network does. go-zookeeper silently starts
// new sessions, so each write of the record is conditional on the contender's znode, and the lease is that of its owner.

import (
	"cmp"
	"container/list"
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
)

// A try with a shorter limit reads before it queues, because the znodes of tries that give up keep a free lock unused.
const shortLimit = time.Second

type contender struct {
	*tenure
	conn *zk.Conn
	line *line
	// place is set while the contender waits in its line, whose mutex guards it.
	place *list.Element
	// isReplaced is true once a waiter of the line has become active in place of this contender.
	isReplaced bool
	begun      time.Time
	limit      time.Duration
	// obstacle is the current reason why the lock is not granted.
	obstacle atomic.Pointer[error]

	// companion is empty with an explicit naming.
	mark, name, companion string
	// prefixes has the names of the last create, without their numbers.
	prefixes  []string
	createdAt time.Duration
	// owner is the session of the contender's znode, or 0 if that has to be read.
	owner int64
	// isUnsure is true if znodes with these prefixes may exist, although their names are unknown.
	isUnsure bool
	// hasWaited is true once the contender has found another ahead of it.
	hasWaited bool
	granted   grant
	record    *record
	successor successor
}

func newContender(t *tenure, limit time.Duration) *contender {
	c := &contender{tenure: t, conn: t.session.conn, begun: time.Now(), limit: limit, mark: newMark(t.identity)}
	c.obstacle.Store(&errNoResponse)
	return c
}

func isTransient(err error) bool {
	_, isNetwork := errors.AsType[net.Error](err)
	known := []error{zk.ErrConnectionClosed, zk.ErrNoServer, zk.ErrClosing, zk.ErrSessionExpired, zk.ErrSessionMoved}
	// go-zookeeper has no values for ConnectionLoss, OperationTimeout, NotReadOnly and Throttled.
	unnamed := []string{"unknown error: -4", "unknown error: -7", "unknown error: -119", "unknown error: -127"}
	return err != nil && (slices.Contains(known, err) || isNetwork || slices.Contains(unnamed, err.Error()))
}

func (c *contender) run() {
	if c.leavesSilentServer {
		c.session.failover.arm(c.target)
		defer c.session.failover.disarm()
	}
	err := c.acquire()
	if err == nil {
		c.locked(func() { c.grant = c.granted })
	}
	c.decided <- err
	if err == nil {
		end := c.line.witness()
		c.hold()
		end()
	}
	<-c.ended
	if c.beforeRelease != nil {
		c.beforeRelease()
	}
	c.leave()
	if !c.isReplaced {
		if next := c.line.replace(true); next != nil {
			go next.run()
		}
	}
	close(c.left)
}

func (c *contender) node() string { return c.path + "/" + c.name }

// forget follows a NoNode error, which does not show that both znodes of a pair are gone.
func (c *contender) forget() {
	c.isUnsure = c.isUnsure || c.companion != ""
	c.setNames(nil)
}

// setNames takes the contender's znode and any companion, as names or paths.
func (c *contender) setNames(nodes []string) {
	c.name, c.companion = "", ""
	if len(nodes) > 0 {
		c.name = path.Base(nodes[0])
	}
	if len(nodes) > 1 {
		c.companion = path.Base(nodes[1])
	}
}

func (c *contender) acquire() error {
	for !isClosed(c.ended) {
		if isClosed(c.session.closed) {
			return fmt.Errorf("cannot acquire %s: %w", c.path, zk.ErrConnectionClosed)
		}
		switch isGranted, err := c.advance(); {
		case isGranted:
			return nil
		case err == nil, err == zk.ErrBadVersion:
		case err == zk.ErrNoNode:
			// The lock's znode or ours was deleted.
			c.forget()
			c.line.isChecked.Store(false)
		case isTransient(err):
			c.obstacle.Store(&err)
			c.session.await(c.ended, retryPause)
		case err == errTaken:
			// This also answers the tries that wait in the line.
			c.line.witness()()
			return c.refusal(err)
		case errors.Is(err, ErrIncompatiblePath):
			return err
		case err == zk.ErrNoAuth:
			return fmt.Errorf("cannot acquire %s: %w: log in with the READ, WRITE, CREATE and DELETE permissions on it", c.path, err)
		default:
			return fmt.Errorf("cannot acquire %s: %w", c.path, err)
		}
	}
	return ErrNotAcquired
}

// advance takes the next step towards the lock. It returns true once that is granted.
func (c *contender) advance() (bool, error) {
	if err := c.find(); err != nil {
		return false, err
	}
	var v view
	var err error
	isNew := c.name == ""
	if isNew {
		if v, err = c.join(); err != nil || c.name == "" {
			return false, err
		}
	}
	if c.owner == 0 {
		_, own, err := c.conn.Get(c.node())
		if err != nil {
			return false, err
		}
		c.owner = own.EphemeralOwner
	}
	if v.placeOf(c.name) < 0 {
		if v, err = c.survey(nil, c.hasWaited || !c.line.isContended()); err != nil {
			return false, err
		}
	}
	c.record = v.record
	place := v.placeOf(c.name)
	switch {
	case place < 0 || c.companion != "" && !slices.Contains(v.names, c.companion) || c.session.hasEnded(c.owner):
		return false, c.withdraw()
	case strings.HasPrefix(c.name, c.prefixes[0]+"-"):
		return false, fmt.Errorf("%w: the sequence numbers of %s have overflowed: delete it while it is idle", ErrIncompatiblePath, c.path)
	case c.recipe == recipeElection && c.pattern == patternDefault && !v.queue[place].isInLatchOrder(v.queue[:place]):
		return false, c.withdraw()
	case place > 0:
		return false, c.waitBehind(v.queue[place-1])
	case c.confirm(c.owner):
		return c.take(v, isNew)
	case c.session.isSteady():
		// Even steady heartbeats are too slow, and keeping the place would block all other contenders.
		return false, c.withdraw()
	}
	return false, nil
}

// join creates the contender's znode, unless it is too early for that. The view may be empty, or older than the znode.
func (c *contender) join() (v view, err error) {
	// A short-lived path is expected to be missing, so only a try reads it first.
	isChecked := c.line.isChecked.Load()
	isMissing := !isChecked
	if c.limit < shortLimit || c.remaining() <= 0 || !isChecked && !c.deletesWhenIdle {
		if err = c.inspect(); err != nil && err != zk.ErrNoNode {
			return v, err
		}
		isMissing = err != nil
	}
	session := c.conn.SessionID()
	if !c.confirm(session) || isClosed(c.ended) {
		return v, nil
	}
	if !isMissing {
		return c.enqueue(session)
	}
	var directoryErr error
	pipeline(func() { directoryErr = c.createDirectory() }, func() { v, err = c.enqueue(session) })
	switch {
	case err != zk.ErrNoNode, directoryErr == zk.ErrNodeExists:
		return v, err
	case directoryErr != nil:
		return v, directoryErr
	}
	// The contender came first. It follows immediately, because a container that has never had a child is not deleted.
	return c.enqueue(session)
}

// enqueue creates the znodes and reads the lock in one round trip.
func (c *contender) enqueue(session int64) (view, error) {
	requests := c.creations(session)
	var results []zk.MultiResponse
	var createErr error
	v, err := c.survey(func() { results, createErr = c.multi(requests...) }, !c.line.isContended())
	c.noteCreation(results, session, createErr)
	if err == zk.ErrNoNode {
		// The reads may have preceded the create, so this does not show that the new znode is gone.
		err = nil
	}
	return v, cmp.Or(createErr, err)
}

// creations returns the requests that one transaction must contain.
func (c *contender) creations(session int64) (requests []any) {
	c.prefixes = prefixesOf(c.mark, c.recipe, c.pattern, session, c.line.latchKey.Load())
	c.createdAt = now()
	for _, prefix := range c.prefixes {
		node := c.path + "/" + prefix
		requests = append(requests, &zk.CreateRequest{Path: node, Data: []byte(c.identity), Acl: c.acl, Flags: zk.FlagEphemeralSequential})
	}
	return requests
}

// noteCreation takes the results of a transaction that ends with the creations. The session is the one that the connection
// had before it.
func (c *contender) noteCreation(results []zk.MultiResponse, session int64, err error) {
	c.isUnsure, c.owner, c.granted, c.record = err != nil && err != zk.ErrNoNode, 0, grant{}, nil
	if err != nil {
		return
	}
	var nodes []string
	for _, it := range results[len(results)-len(c.prefixes):] {
		nodes = append(nodes, it.String)
	}
	if c.setNames(nodes); c.conn.SessionID() == session {
		c.owner = session
	}
}

// multi returns one result for each request, or an error.
func (c *contender) multi(requests ...any) ([]zk.MultiResponse, error) {
	results, err := c.conn.Multi(requests...)
	if err == nil && len(results) != len(requests) {
		err = zk.ErrAPIError
	}
	return results, err
}

// take obtains the token of a contender that is first.
func (c *contender) take(v view, isNew bool) (isGranted bool, err error) {
	if v.record == nil {
		if v.record, err = c.takeRecord(); err != nil {
			return false, err
		}
		c.record = v.record
	}
	var token int64
	switch r := v.record; {
	case r.holder() == c.name:
		// The previous holder has written our grant, or the response to our own write was lost.
		token = r.token()
	case isNew && len(v.queue) == 1 && v.listed.Mzxid == r.mzxid && r.admits(v.listed.Pzxid):
		// A transaction returns no czxid. The pzxid equals it, unless another child has just come or gone, and is valid
		// even then: every earlier holder had its token before its znode was deleted, and no later one has a znode yet.
		token = v.listed.Pzxid
	default:
		write := func() { c.record, err = c.write(r.granted(c.name, c.identity, c.session.timeout(), 0)) }
		if c.recipe == recipeLock && len(v.queue) == 1 {
			// The previous holder has often queued again by now. A grant to it saves it this write.
			v, _ = c.look(c.line, write, false)
		} else {
			write()
		}
		if err != nil {
			return false, err
		}
		token = c.record.mzxid
	}
	c.granted, c.successor = grant{token, c.owner, c.node(), c.createdAt}, c.successorIn(v)
	return c.confirm(c.owner), nil
}

func (c *contender) confirm(id int64) bool {
	isConfirmed := c.session.confirm(id)
	if !isConfirmed {
		c.obstacle.Store(&errUnconfirmed)
	}
	return isConfirmed
}

// survey is like look, and warns once of a contender that may not wait for this one.
func (c *contender) survey(first func(), readsRecord bool) (view, error) {
	v, err := c.look(c.line, first, readsRecord)
	if !isTransient(err) {
		c.line.isChecked.Store(err == nil)
		c.obstacle.Store(&errNoResponse)
	}
	if err == nil {
		c.line.latchKey.Store(highestKey(v.queue))
	}
	for _, it := range v.queue {
		if it.mayIgnore(c.pattern) && !c.line.hasWarned.Swap(true) {
			c.log().Warn("a contender of another library may not wait for this one: remove "+optionOf[c.pattern], "path", c.path, "contender", it.name)
		}
	}
	return v, err
}

// find looks for the znodes after a lost response or a deletion, and deletes the remainder of a pair. The sync is answered
// after their create.
func (c *contender) find() error {
	if !c.isUnsure {
		return nil
	}
	if _, err := c.conn.Sync(c.path); err != nil {
		return err
	}
	names, _, err := c.conn.Children(c.path)
	if err != nil && err != zk.ErrNoNode {
		return err
	}
	var found []string
	for _, prefix := range c.prefixes {
		if at := slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(name, prefix) }); at >= 0 {
			found = append(found, names[at])
		}
	}
	if len(found) == len(c.prefixes) {
		c.setNames(found)
	} else if len(found) > 0 {
		if err := c.conn.Delete(c.path+"/"+found[0], -1); err != nil && err != zk.ErrNoNode {
			return err
		}
	}
	c.isUnsure = false
	return nil
}

// inspect reads before it writes, so that a wrong path stays untouched and a try on a taken lock writes nothing.
func (c *contender) inspect() error {
	v, err := c.survey(nil, true)
	if len(v.queue) == 0 || c.remaining() > 0 {
		return err
	}
	// This server may not have applied the last release yet.
	if _, err := c.conn.Sync(c.path); err != nil {
		return err
	}
	if v, err = c.survey(nil, true); len(v.queue) > 0 {
		return errTaken
	}
	return err
}

// waitBehind waits for a change of the nearest contender.
func (c *contender) waitBehind(nearest child) error {
	c.hasWaited = true
	c.obstacle.Store(&errTaken)
	changed, err := c.session.watch(c.path + "/" + nearest.name)
	if err == zk.ErrNoNode {
		return nil
	} else if err != nil {
		return err
	}
	defer c.line.witness()()
	select {
	case <-time.After(c.remaining()):
		// A silent watch may mean an outage. A response proves that it does not, and follows any earlier event.
		if _, err := c.conn.Sync(c.path); err != nil || isClosed(changed) {
			return err
		}
		return errTaken
	case <-changed:
	case <-c.ended:
	case <-c.session.closed:
	}
	return nil
}

// takeRecord returns the last known record only once, so that a failed write is followed by a read.
func (c *contender) takeRecord() (*record, error) {
	if r := c.record; r != nil {
		c.record = nil
		return r, nil
	}
	return c.parse(c.conn.Get(c.path))
}

func (c *contender) update(r *record) any {
	return &zk.SetDataRequest{Path: c.path, Data: r.encode(), Version: r.version}
}

// write stores the record, provided that the contender's znode exists.
func (c *contender) write(r *record) (*record, error) {
	results, err := c.multi(&zk.CheckVersionRequest{Path: c.node(), Version: -1}, c.update(r))
	if err != nil {
		return nil, err
	}
	if results[1].Stat == nil {
		return nil, zk.ErrAPIError
	}
	return &record{r.recipe, r.fields, results[1].Stat.Version, results[1].Stat.Mzxid}, nil
}
