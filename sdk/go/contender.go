package quorate

// One contender's requests, on a goroutine of its own: queue, take the lock, watch it, and release it.
//
// Callers wait only for the tenure's events, so their time limits hold whatever the network does. go-zookeeper silently starts
// new sessions, so each write of the record is conditional on the contender's znode, and the lease is that of its owner.

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
)

// Work that ends within this time needs no watch, and its release is the only write of the record.
const brief = 10 * time.Millisecond

type contender struct {
	*tenure
	conn         *zk.Conn
	isTry        bool
	prefix, name string
	// isUnsure is true if a create was sent, and its outcome is unknown.
	isUnsure bool
	granted  grant
	record   *record
}

func newContender(t *tenure, isTry bool) *contender {
	var mark [16]byte
	_, _ = rand.Read(mark[:])
	return &contender{tenure: t, conn: t.session.conn, isTry: isTry, prefix: fmt.Sprintf("_c_%x-%s", mark, t.pattern)}
}

func isTransient(err error) bool {
	var network net.Error
	known := []error{zk.ErrConnectionClosed, zk.ErrNoServer, zk.ErrClosing, zk.ErrSessionExpired, zk.ErrSessionMoved}
	// go-zookeeper has no values for ConnectionLoss, OperationTimeout, NotReadOnly and Throttled.
	unnamed := []string{"unknown error: -4", "unknown error: -7", "unknown error: -119", "unknown error: -127"}
	return err != nil && (slices.Contains(known, err) || errors.As(err, &network) || slices.Contains(unnamed, err.Error()))
}

func (c *contender) run() {
	err := c.acquire()
	if err == nil {
		c.locked(func() { c.grant = c.granted })
	}
	c.decided <- err
	if err == nil {
		c.hold()
	}
	<-c.ended
	c.leave()
	close(c.left)
}

func (c *contender) node() string { return c.path + "/" + c.name }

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
			c.name = ""
			c.isChecked.Store(false)
		case isTransient(err) && !c.isTry:
			c.obstacle.Store("no server is reachable")
			time.Sleep(retryPause)
		case errors.Is(err, ErrNotAcquired), errors.Is(err, ErrIncompatiblePath):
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
	if c.name == "" {
		if c.isTry || !c.isChecked.Load() {
			if err := c.inspect(false); err != nil {
				return false, err
			}
		}
		if !c.confirm(c.conn.SessionID()) {
			return false, nil
		}
		c.isUnsure, c.granted = true, grant{}
		node, err := c.conn.Create(c.path+"/"+c.prefix, []byte(c.identity), zk.FlagEphemeralSequential, c.acl)
		if err != nil {
			return false, err
		}
		c.name, c.isUnsure = path.Base(node), false
	}
	// go-zookeeper cannot pipeline in order, and its create returns no stat.
	var own *zk.Stat
	var ownErr error
	queue, listed, r, err := c.look(func() { _, own, ownErr = c.conn.Get(c.node()) })
	if err := cmp.Or(err, ownErr); err != nil {
		return false, err
	}
	place := slices.IndexFunc(queue, func(it child) bool { return it.name == c.name })
	if place < 0 || c.session.hasEnded(own.EphemeralOwner) {
		return false, c.withdraw()
	}
	if strings.HasPrefix(c.name, c.prefix+"-") {
		return false, fmt.Errorf("%w: the sequence numbers of %s have overflowed: delete it while it is idle", ErrIncompatiblePath, c.path)
	}
	if isBehind, err := c.waitBehind(queue[:place]); isBehind {
		return false, err
	}
	if !c.confirm(own.EphemeralOwner) {
		if c.session.isSteady() {
			// Even steady heartbeats are too slow, and keeping the place would block all other contenders.
			return false, c.withdraw()
		}
		return false, nil
	}
	token := own.Czxid
	switch {
	case r.holder() == c.name:
		// The previous holder has written our grant, or the response to our own write was lost.
		token = r.token()
	case listed.Pzxid == own.Czxid && listed.Mzxid == r.mzxid && r.admits(own.Czxid):
		// No child has come or gone since ours, so no other grant can have a higher token.
	default:
		if r, err = c.write(r.granted(c.name, c.identity, c.session.timeout(), 0), false); err != nil {
			return false, err
		}
		token = r.mzxid
	}
	c.granted, c.record = grant{token, own.EphemeralOwner}, r
	return c.confirm(own.EphemeralOwner), nil
}

func (c *contender) withdraw() error {
	err := c.conn.Delete(c.node(), -1)
	if err == nil {
		c.name = ""
	}
	return err
}

func (c *contender) confirm(id int64) bool {
	c.obstacle.Store("the session is not confirmed yet")
	return c.session.confirm(id)
}

// look lists the children and reads the record, concurrently with another request.
func (c *contender) look(another func()) (queue []child, listed *zk.Stat, r *record, err error) {
	var names []string
	var listErr error
	var requests sync.WaitGroup
	requests.Add(2)
	go func() { defer requests.Done(); names, listed, listErr = c.conn.Children(c.path) }()
	go func() { defer requests.Done(); r, err = c.parse(c.conn.Get(c.path)) }()
	another()
	requests.Wait()
	if err = cmp.Or(listErr, err); err == nil {
		queue, err = queueOf(c.path, names, r)
	}
	return queue, listed, r, err
}

// find looks for the znode of a create whose response was lost. The sync is answered after that create.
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
	if at := slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(name, c.prefix) }); at >= 0 {
		c.name = names[at]
	}
	c.isUnsure = false
	return nil
}

// inspect reads before it writes, so that a wrong path stays untouched and a try on a taken lock writes nothing.
func (c *contender) inspect(isSynced bool) error {
	queue, _, _, err := c.look(func() {})
	if err == zk.ErrNoNode {
		if err = c.create(c.path, (&record{recipe: c.recipe}).encode()); err == zk.ErrNodeExists {
			return c.inspect(isSynced)
		}
	}
	if err != nil {
		return err
	}
	c.isChecked.Store(true)
	if c.isTry && slices.ContainsFunc(queue, func(it child) bool { return it.isKnown }) {
		if isSynced {
			return c.taken()
		}
		// This server may not have applied the last release yet.
		if _, err := c.conn.Sync(c.path); err != nil {
			return err
		}
		return c.inspect(true)
	}
	return nil
}

// create creates a persistent znode and its missing parents.
func (c *contender) create(node string, data []byte) error {
	_, err := c.conn.Create(node, data, zk.FlagPersistent, c.acl)
	if err == zk.ErrNoNode && path.Dir(node) != "/" {
		if err = c.create(path.Dir(node), []byte{}); err == nil || err == zk.ErrNodeExists {
			_, err = c.conn.Create(node, data, zk.FlagPersistent, c.acl)
		}
	}
	return err
}

func (c *contender) taken() error {
	return fmt.Errorf("%w: another contender holds %s", ErrNotAcquired, c.path)
}

// waitBehind waits for a change of the nearest contender. It returns false if there is none.
func (c *contender) waitBehind(ahead []child) (bool, error) {
	for at := len(ahead) - 1; at >= 0; at-- {
		stat, changed, err := c.session.watch(c.path + "/" + ahead[at].name)
		switch {
		case err == zk.ErrNoNode:
			return true, nil
		case err != nil:
			return true, err
		case !ahead[at].isKnown && stat.EphemeralOwner == 0:
			continue
		case c.isTry:
			return true, c.taken()
		}
		c.obstacle.Store("another contender holds it")
		select {
		case <-changed:
		case <-c.ended:
		case <-c.session.closed:
		}
		return true, nil
	}
	return false, nil
}

func (c *contender) hold() {
	if await(c.ended, brief) {
		return
	}
	go c.supervise()
	// A watch that has not fired is kept, because go-zookeeper cannot remove one.
	var nodeChanged, recordChanged <-chan zk.Event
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
		case recordChanged == nil && c.recipe == recipeElection:
			data, stat, recordChanged, err = c.conn.GetW(c.path)
			if c.record, err = c.parse(data, stat, err); err == nil {
				request = c.record.request()
			}
		case !isRecorded:
			err = c.recordGrant()
			isRecorded = err == nil
		default:
			select {
			case <-nodeChanged:
				nodeChanged = nil
			case <-recordChanged:
				recordChanged = nil
			case <-c.ended:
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
		r, err = c.write(r.granted(c.name, c.identity, c.session.timeout(), c.granted.token), false)
	}
	c.record = r
	if err != nil && err != zk.ErrBadVersion && err != zk.ErrNoNode && !isTransient(err) {
		slog.Warn("cannot record the holder", "path", c.path, "error", err)
		return nil
	}
	return err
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
		case err == nil:
			return
		case err == zk.ErrBadVersion:
		case isTransient(err):
			time.Sleep(retryPause)
		case mayRecord:
			mayRecord = false
		default:
			slog.Warn("cannot delete a contender", "path", c.path, "error", err)
			if err == zk.ErrNoAuth {
				return
			}
			pause = min(2*pause, 10*time.Second)
			time.Sleep(pause)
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
	var r *record
	if !mayRecord {
		err = c.conn.Delete(c.node(), -1)
	} else if r, err = c.takeRecord(); err == nil {
		if r.holder() != c.name {
			r = r.granted(c.name, c.identity, c.session.timeout(), c.granted.token)
		}
		// The cause no longer changes once the work has ended.
		_, err = c.write(r.released(c.granted.token, c.cause, c.reason), true)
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

func (c *contender) write(r *record, isRelease bool) (*record, error) {
	var first any = &zk.CheckVersionRequest{Path: c.node(), Version: -1}
	if isRelease {
		first = &zk.DeleteRequest{Path: c.node(), Version: -1}
	}
	results, err := c.conn.Multi(first, &zk.SetDataRequest{Path: c.path, Data: r.encode(), Version: r.version})
	if err != nil {
		return nil, err
	}
	if len(results) != 2 || results[1].Stat == nil {
		return nil, zk.ErrAPIError
	}
	return &record{r.recipe, r.fields, results[1].Stat.Version, results[1].Stat.Mzxid}, nil
}

func (c *contender) parse(data []byte, stat *zk.Stat, err error) (*record, error) {
	if err != nil {
		return nil, err
	}
	return parseRecord(c.path, c.recipe, data, stat.Version, stat.Mzxid)
}
