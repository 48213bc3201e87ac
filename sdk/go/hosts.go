package quorate

// The HostProvider of a connection from Connect, which resolves the servers' names again for each attempt.

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// lookupWait limits how long a slow name server delays an attempt. Its response then serves the next one.
	lookupWait  = 200 * time.Millisecond
	lookupLimit = 10 * time.Second
)

type lookupFunc func(ctx context.Context, name string) ([]string, error)

// A hostName is one entry of the server list.
type hostName struct {
	host, port string
	// addresses outlast a failed lookup, because an outage of DNS must not become one of the locks.
	// They do not outlast the session, because they may have passed to another ensemble.
	addresses []string
	err       error
	// resolved is set during a lookup, and closed at its end.
	resolved chan struct{}
}

func (n *hostName) forget() {
	n.addresses, n.err = nil, fmt.Errorf("the lookup of %s has not finished", n.host)
}

type hosts struct {
	lookup lookupFunc

	mutex sync.Mutex
	names []*hostName
	// tried has the addresses of this round. The client sleeps for a second between rounds.
	tried              map[string]bool
	current, preferred string
	respondedAt        time.Time
	// isExpired is true from the end of a session until the next one is granted.
	isExpired bool
}

// Init implements zk.HostProvider. A name need not resolve yet.
func (h *hosts) Init(servers []string) error {
	h.tried = map[string]bool{}
	for _, server := range servers {
		host, port, err := net.SplitHostPort(server)
		if err != nil {
			return err
		}
		name := &hostName{host: host, port: port}
		name.forget()
		h.names = append(h.names, name)
	}
	return nil
}

// Len implements zk.HostProvider.
func (h *hosts) Len() int { return len(h.addresses()) }

// Connected implements zk.HostProvider. noteResponse replaces it, because the client does not call it after an expiry.
func (h *hosts) Connected() {}

// Next implements zk.HostProvider.
func (h *hosts) Next() (address string, isNewRound bool) {
	h.mutex.Lock()
	address, h.preferred = h.preferred, ""
	h.mutex.Unlock()
	var all []string
	if address == "" {
		all = h.resolve()
	}
	h.mutex.Lock()
	defer h.mutex.Unlock()
	rand.Shuffle(len(all), func(a, b int) { all[a], all[b] = all[b], all[a] })
	if at := slices.Index(all, h.current); at >= 0 {
		// The server that has just failed comes last.
		all = append(slices.Delete(all, at, at+1), h.current)
	}
	if at := slices.IndexFunc(all, func(it string) bool { return !h.tried[it] }); at >= 0 {
		address = all[at]
	} else if address == "" {
		address, isNewRound = all[0], true
		clear(h.tried)
	}
	h.current, h.tried[address] = address, true
	return address, isNewRound
}

// noteResponse starts a round without a sleep, unless a server keeps closing connections that it has just accepted.
// After an expiry, every name needs a new lookup.
func (h *hosts) noteResponse(isExpired bool) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.isExpired = isExpired; isExpired {
		for _, name := range h.names {
			name.forget()
		}
	}
	if time.Since(h.respondedAt) >= time.Second {
		h.respondedAt = time.Now()
		clear(h.tried)
	}
}

func (h *hosts) prefer(address string) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	h.preferred = address
}

// resolve looks all names up concurrently, and returns their addresses.
func (h *hosts) resolve() []string {
	var lookups []chan struct{}
	h.mutex.Lock()
	for _, name := range h.names {
		if name.resolved == nil {
			name.resolved = make(chan struct{})
			go h.update(name)
		}
		lookups = append(lookups, name.resolved)
	}
	h.mutex.Unlock()
	deadline := time.Now().Add(lookupWait)
	for _, resolved := range lookups {
		await(resolved, time.Until(deadline))
	}
	return h.addresses()
}

func (h *hosts) update(name *hostName) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupLimit)
	defer cancel()
	found, err := h.lookup(ctx, name.host)
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if name.err = err; err == nil {
		name.addresses = nil
		for _, ip := range found {
			name.addresses = append(name.addresses, net.JoinHostPort(ip, name.port))
		}
	} else if h.isExpired {
		name.addresses = nil
	}
	close(name.resolved)
	name.resolved = nil
}

// addresses is never empty: a name that has not resolved yet stands for itself.
func (h *hosts) addresses() (all []string) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	for _, name := range h.names {
		if all = append(all, name.addresses...); len(name.addresses) == 0 {
			all = append(all, net.JoinHostPort(name.host, name.port))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// nameOf returns the host name that the certificate at an address must have, or the reason why it cannot be dialled.
func (h *hosts) nameOf(address string) (string, error) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	var err error
	for _, name := range h.names {
		if slices.Contains(name.addresses, address) {
			return name.host, nil
		}
		if address == net.JoinHostPort(name.host, name.port) {
			if name.err == nil {
				return name.host, nil
			}
			err = name.err
		}
	}
	return "", cmp.Or(err, fmt.Errorf("%s is no longer the address of a server", address))
}
