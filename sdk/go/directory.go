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

// A view is the result of two concurrent reads. The record may be older or newer than the list.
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

// look lists the contenders and reads the record. If first is given, its request shares their round trip. It nearly always
// precedes them, but go-zookeeper guarantees no order among goroutines.
func (t *target) look(l *line, first func()) (v view, err error) {
	var names []string
	var listErr error
	var requests sync.WaitGroup
	requests.Add(2)
	read := func() {
		defer requests.Done()
		go func() { defer requests.Done(); names, v.listed, listErr = t.session.conn.Children(t.path) }()
		v.record, err = t.parse(t.session.conn.Get(t.path))
	}
	if first == nil {
		read()
	} else {
		go read()
		first()
	}
	requests.Wait()
	if err = cmp.Or(listErr, err); err != nil {
		return v, err
	}
	if names, err = t.withoutNested(l, names); err != nil {
		return v, err
	}
	v.names = names
	v.queue, err = queueOf(t.path, names, v.record)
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
	for len(unread) > 0 {
		batch := unread[:min(len(unread), readsMax)]
		unread = unread[len(batch):]
		exists, stats, errs := make([]bool, len(batch)), make([]*zk.Stat, len(batch)), make([]error, len(batch))
		var requests sync.WaitGroup
		for at, name := range batch {
			requests.Add(1)
			go func() {
				defer requests.Done()
				exists[at], stats[at], errs[at] = t.session.conn.Exists(t.path + "/" + name)
			}()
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
