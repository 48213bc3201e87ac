package quorate

// The contenders of one connection for one path. Only a few are active, with a goroutine and a znode. The others wait here
// in order, so a crowd neither lengthens the list of children nor delays the heartbeat.

import (
	"container/list"
	"sync"
	"sync/atomic"
	"time"
)

const (
	activeMax = 8
	// idleLinesMax limits the unused paths that a connection remembers. Forgetting one costs a round trip.
	idleLinesMax = 1024
)

type lineKey struct{ path, recipe string }

// lines has the lines of one connection, and the mutex for all of them.
type lines struct {
	mutex      sync.Mutex
	used, idle map[lineKey]*line
}

type line struct {
	all *lines
	key lineKey
	// isChecked is true while the path is known to exist and to belong to this recipe.
	isChecked atomic.Bool
	hasWarned atomic.Bool
	// outage identifies the last outage that a waiter has logged.
	outage atomic.Int64
	// latchKey is the highest key in the last list of children.
	latchKey atomic.Int64
	// persistent has the children that only look like contenders. A stored map does not change.
	persistent atomic.Pointer[map[string]bool]

	active int
	// waiting has one contender for each blocked caller that is not active.
	waiting list.List
	// witnesses counts the active contenders that hold the lock or are behind another. busy is closed while there is one.
	witnesses int
	busy      chan struct{}
	// contendedUntil is shortly after the last release that had a successor.
	contendedUntil time.Duration
}

// enter returns true if the contender is active, and the caller must start it.
func (all *lines) enter(c *contender) bool {
	all.mutex.Lock()
	defer all.mutex.Unlock()
	key := lineKey{c.path, c.recipe}
	if c.line = all.used[key]; c.line == nil {
		if c.line = all.idle[key]; c.line == nil {
			c.line = &line{all: all, key: key, busy: make(chan struct{})}
		}
		delete(all.idle, key)
		all.used[key] = c.line
	}
	if c.line.active == activeMax {
		c.place = c.line.waiting.PushBack(c)
		return false
	}
	c.line.active++
	return true
}

// remove returns false if the contender is not waiting here.
func (l *line) remove(c *contender) bool {
	l.all.mutex.Lock()
	defer l.all.mutex.Unlock()
	if c.place == nil {
		return false
	}
	l.waiting.Remove(c.place)
	c.place = nil
	return true
}

// replace returns the waiter that becomes active in place of the caller, which must start it. If there is none, the caller
// stays active unless it has finished.
func (l *line) replace(hasFinished bool) *contender {
	l.all.mutex.Lock()
	defer l.all.mutex.Unlock()
	if first := l.waiting.Front(); first != nil {
		next := l.waiting.Remove(first).(*contender)
		next.place = nil
		return next
	}
	if hasFinished {
		if l.active--; l.active == 0 {
			delete(l.all.used, l.key)
			remember(l.all.idle, idleLinesMax, l.key, l)
		}
	}
	return nil
}

// witness reports that the lock is taken, until the returned function is called.
func (l *line) witness() (end func()) {
	l.all.mutex.Lock()
	defer l.all.mutex.Unlock()
	if l.witnesses++; l.witnesses == 1 {
		close(l.busy)
	}
	return func() {
		l.all.mutex.Lock()
		defer l.all.mutex.Unlock()
		if l.witnesses--; l.witnesses == 0 {
			l.busy = make(chan struct{})
		}
	}
}

// whenBusy returns a channel that is closed as soon as the lock is known to be taken.
func (l *line) whenBusy() <-chan struct{} {
	l.all.mutex.Lock()
	defer l.all.mutex.Unlock()
	return l.busy
}

// noteSuccessor reports a release with another contender behind it.
func (l *line) noteSuccessor() {
	l.all.mutex.Lock()
	defer l.all.mutex.Unlock()
	l.contendedUntil = now() + brief
}

// isContended returns true if a new contender will probably have to wait, and so needs no record yet.
func (l *line) isContended() bool {
	l.all.mutex.Lock()
	defer l.all.mutex.Unlock()
	return l.isChecked.Load() && (l.witnesses > 0 || now() < l.contendedUntil)
}

// remember adds an entry to a cache, and evicts an arbitrary one if the cache is full.
func remember[K comparable, V any](cache map[K]V, limit int, key K, value V) {
	if len(cache) >= limit {
		for evicted := range cache {
			delete(cache, evicted)
			break
		}
	}
	cache[key] = value
}
