package quorate

// Remembers how often a connection's jobs are called. A program may build a PeriodicJob for each call.

import (
	"sync"

	"quorate/sdk/go/internal/rules"
)

// cadencesMax limits the jobs that a connection remembers. The calls of a forgotten one wait for other hosts again.
const cadencesMax = 1024

type cadenceKey struct {
	path  string
	every rules.Schedule
}

type cadences struct {
	mutex sync.Mutex
	byJob map[cadenceKey]*cadence
}

func (all *cadences) of(path string, every rules.Schedule) *cadence {
	all.mutex.Lock()
	defer all.mutex.Unlock()
	key := cadenceKey{path, every}
	if all.byJob[key] == nil {
		remember(all.byJob, cadencesMax, key, &cadence{})
	}
	return all.byJob[key]
}

type cadence struct {
	mutex sync.Mutex
	rule  rules.Cadence
}

func (c *cadence) onCall() {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.rule.OnCall(now().Milliseconds())
}

func (c *cadence) onReturn(hasSucceeded bool) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.rule.OnReturn(now().Milliseconds(), hasSucceeded)
}

func (c *cadence) expectsAnother(leftMs int64) bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return c.rule.ExpectsAnother(leftMs)
}
