package quorate

// Reads and creates the lock's own znode.

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"sync"

	"github.com/go-zookeeper/zk"
)

// readsMax limits the concurrent reads of children, behind which the heartbeat would wait.
const readsMax = 32

// A view is the result of two concurrent reads. The record may be older or newer than the list, and is nil if it was not read.
type view struct {
	queue []child
	// names also has the companions.
	names  []string
	listed *zk.Stat
	record *record
}

func (v view) placeOf(name string) int {
	return slices.IndexFunc(v.queue, func(it child) bool { return it.name == name })
}

// pipeline lets the requests of two functions share a round trip. The first nearly always precedes the second, but
// go-zookeeper guarantees no order among goroutines. A nil function is skipped.
func pipeline(first, second func()) {
	if first == nil {
		second()
		return
	}
	var other sync.WaitGroup
	other.Go(second)
	first()
	other.Wait()
}

// look lists the contenders, in the round trip of first if that is given. Only a path that is known to belong to this recipe
// may be listed without its record.
func (t *target) look(l *line, first func(), readsRecord bool) (v view, err error) {
	var names []string
	var listErr error
	var read func()
	if readsRecord {
		read = func() { v.record, err = t.parse(t.session.conn.Get(t.path)) }
	}
	pipeline(first, func() {
		pipeline(read, func() { names, v.listed, listErr = t.session.conn.Children(t.path) })
	})
	if err = cmp.Or(listErr, err); err != nil {
		return v, err
	}
	if names, err = t.withoutNested(l, names); err != nil {
		return v, err
	}
	v.names = names
	v.queue, err = queueOf(t.path, names, cmp.Or(v.record, assumedRecord(t.recipe)))
	return v, err
}

// withoutNested removes the ambiguous children that are not ephemeral. Each of those is read only once.
func (t *target) withoutNested(l *line, names []string) ([]string, error) {
	known, persistent := l.persistent.Load(), map[string]bool{}
	var unread []string
	names = slices.DeleteFunc(names, func(name string) bool {
		switch {
		case !isAmbiguous(name):
			return false
		case known != nil && (*known)[name]:
			persistent[name] = true
		default:
			unread = append(unread, name)
		}
		return true
	})
	for batch := range slices.Chunk(unread, readsMax) {
		exists, stats, errs := make([]bool, len(batch)), make([]*zk.Stat, len(batch)), make([]error, len(batch))
		var requests sync.WaitGroup
		for at, name := range batch {
			requests.Go(func() {
				exists[at], stats[at], errs[at] = t.session.conn.Exists(t.path + "/" + name)
			})
		}
		requests.Wait()
		for at, name := range batch {
			switch {
			case errs[at] != nil && errs[at] != zk.ErrNoAuth:
				return nil, errs[at]
			case errs[at] == nil && exists[at] && stats[at].EphemeralOwner == 0:
				persistent[name] = true
			case exists[at] || !isMark(name):
				// A numbered child that has just gone may have held the lock after the list, which is then out of date.
				names = append(names, name)
			}
		}
	}
	l.persistent.Store(&persistent)
	return names, nil
}

// createDirectory creates the lock's znode and its missing parents.
func (t *target) createDirectory() error {
	return t.create(t.path, (&record{recipe: t.recipe}).encode(), t.deletesWhenIdle)
}

func (t *target) create(node string, data []byte, isContainer bool) error {
	create, flag := t.session.conn.Create, int32(zk.FlagPersistent)
	if isContainer {
		create, flag = t.session.conn.CreateContainer, zk.FlagContainer
	}
	_, err := create(node, data, flag, t.acl)
	if err != zk.ErrNoNode {
		return err
	}
	if path.Dir(node) == "/" {
		return fmt.Errorf("%w: the root znode is missing: create the connection's chroot", err)
	}
	if err = t.create(path.Dir(node), []byte{}, false); err == nil || err == zk.ErrNodeExists {
		_, err = create(node, data, flag, t.acl)
	}
	return err
}

func (t *target) parse(data []byte, stat *zk.Stat, err error) (*record, error) {
	if err != nil {
		return nil, err
	}
	return parseRecord(t.path, t.recipe, data, stat.Version, stat.Mzxid)
}
