package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

const (
	// activeKeys is the number of keys per API that clients use concurrently.
	activeKeys = 3
	// maxIndeterminate is the number of indeterminate writes after which a key is replaced.
	// Porcupine's search is exponential in this number.
	maxIndeterminate = 3
)

// A workload runs the clients of one API and records their history.
type workload struct {
	api   api
	start time.Time
	keys  []string

	mu            sync.Mutex
	active        [activeKeys]string
	used          int
	indeterminate map[string]int
	history       []operation
}

func newWorkload(api api, start time.Time, keys int) *workload {
	w := &workload{api: api, start: start, indeterminate: map[string]int{}}
	for i := range keys {
		w.keys = append(w.keys, fmt.Sprintf("/register-%03d", i))
	}
	w.used = copy(w.active[:], w.keys)
	return w
}

// forEach calls action for each key through one server, and reconnects and retries after errors.
func (w *workload) forEach(ctx context.Context, server int, keys []string, action func(client, string) error) error {
	return retry(ctx, settleTimeout, func() error {
		c, err := w.api.connect(server)
		if err != nil {
			return err
		}
		defer c.close()
		for ; len(keys) > 0; keys = keys[1:] {
			if err := action(c, keys[0]); err != nil {
				return fmt.Errorf("%s API of server %d: %w", w.api.name, server, err)
			}
		}
		return nil
	})
}

func (w *workload) createKeys(ctx context.Context, server int) error {
	return w.forEach(ctx, server, w.keys, client.create)
}

// finalRead reads every key that was used, so that a lost write cannot go unobserved.
// The clients must have stopped.
func (w *workload) finalRead(ctx context.Context, server int) error {
	return w.forEach(ctx, server, w.keys[:w.used], func(c client, key string) error {
		_, err := w.perform(c, server, request{Kind: read, Key: key})
		return err
	})
}

// perform sends one request and records it. A failed read has no effect and is not recorded.
func (w *workload) perform(c client, server int, in request) (response, error) {
	call := time.Since(w.start)
	out, err := c.do(in)
	end := time.Since(w.start)
	if err != nil && in.Kind == read {
		return out, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		out = response{Outcome: indeterminate, Error: err.Error()}
		w.indeterminate[in.Key]++
		for i, key := range w.active {
			if w.indeterminate[key] >= maxIndeterminate && w.used < len(w.keys) {
				w.active[i] = w.keys[w.used]
				w.used++
			}
		}
	}
	w.history = append(w.history, operation{w.api.name, server, call, end, in, out})
	return out, err
}

func (w *workload) pickKey(rng *rand.Rand) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.active[rng.IntN(activeKeys)]
}

// run sends requests to one server, member or not, until ctx ends. The mean pause between two
// requests is interval.
func (w *workload) run(ctx context.Context, server int, rng *rand.Rand, interval time.Duration) {
	versions := map[string]int64{}
	writes := 0
	session := func(c client) {
		defer c.close()
		// Start with a read, so that an unavailable server adds no indeterminate writes.
		for next := read; ctx.Err() == nil; next = pick(rng, []kind{read, read, write, compareAndSwap}) {
			in := request{Kind: next, Key: w.pickKey(rng)}
			if next != read {
				writes++
				in.Value = fmt.Sprintf("%d-%d", server, writes)
			}
			if next == compareAndSwap {
				in.Expected = versions[in.Key]
			}
			out, err := w.perform(c, server, in)
			if err != nil {
				return
			}
			if out.Outcome == succeeded {
				versions[in.Key] = out.State.Version
			}
			sleep(ctx, time.Duration(2*rng.Float64()*float64(interval)))
		}
	}
	for ctx.Err() == nil {
		if c, err := w.api.connect(server); err == nil {
			session(c)
		}
		sleep(ctx, 100*time.Millisecond)
	}
}
