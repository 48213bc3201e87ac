package quorate

// Moves a connection off a silent server while a lock is held, awaited or being released. silence.go decides when.

import "sync/atomic"

type failover struct {
	session    *session
	contenders atomic.Int64
	// latest is the lock whose logger reports a move.
	latest atomic.Pointer[target]
	armed  chan struct{}
}

func (f *failover) arm(t *target) {
	f.latest.Store(t)
	f.contenders.Add(1)
	notify(f.armed)
}

func (f *failover) disarm() { f.contenders.Add(-1) }

func (f *failover) run() {
	var rule silence
	for f.session.await(f.armed, noLimit) {
		f.monitor(f.session.transport, &rule)
	}
}

// monitor applies the rule until no contender is left.
func (f *failover) monitor(transport transport, rule *silence) {
	var previous pending
	round := &probes{cancel: func() {}}
	defer func() { round.cancel() }()
	for !await(f.session.closed, f.session.timeout()/100) && f.contenders.Load() > 0 {
		current, timeout, serving := transport.pending(), f.session.timeout(), round.serving.Load()
		switch rule.observe(observation{
			at: now(), timeout: timeout, confirmedAt: f.session.confirmedAt(),
			isStalled: current == previous && current != pending{}, isHandshake: current.isHandshake,
			onlyOtherServes: serving != nil && !round.currentResponds.Load(),
		}) {
		case stepProbe:
			round.cancel()
			round = startProbes(transport.dialer(), current.server, transport.servers(current), rule.moves, timeout/4)
		case stepLeave:
			if transport.leave(current, round.servers, *serving) {
				f.latest.Load().log().Warn("leaving a silent server for one that responds", "server", current.server, "next", *serving)
			}
		}
		previous = current
	}
}
