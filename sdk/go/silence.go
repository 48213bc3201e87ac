package quorate

// Decides when to leave a silent server, by the rule in sdk/README.md. No I/O.
//
// A timer alone would also fire when all servers are slow, paused or electing, where a move only fails the program's requests.
// So a server is left only if another one answers a probe and it does not.

import "time"

type step int

const (
	stepWait step = iota
	stepProbe
	stepLeave
)

// An observation is the state of the connection, and of the latest round of probes.
type observation struct {
	at, timeout time.Duration
	// confirmedAt changes with each confirmation of the session.
	confirmedAt time.Duration
	// isStalled is true if a response was due at the previous observation, and nothing has arrived since.
	isStalled, isHandshake bool
	onlyOtherServes        bool
}

type silence struct {
	previous                         observation
	since, probedAt, otherAt         time.Duration
	hasObserved, isProbing, hasOther bool
	// moves counts the moves since the last confirmation.
	moves int
}

func (s *silence) observe(o observation) step {
	if o.confirmedAt != s.previous.confirmedAt {
		s.moves = 0
	}
	if o.at-s.previous.at > o.timeout/16 {
		// After a pause of the process, a response may be unread.
		s.hasOther = false
	}
	if !o.isStalled || !s.hasObserved {
		s.since, s.isProbing = o.at, false
	}
	s.previous, s.hasObserved = o, true
	patience := o.timeout / 4
	if o.isHandshake {
		patience = o.timeout / 16
	}
	patience <<= min(s.moves/2, 4)
	switch {
	case o.at-s.since < patience/2:
		return stepWait
	case !s.isProbing, !o.onlyOtherServes && o.at-s.probedAt >= o.timeout/8:
		s.isProbing, s.probedAt, s.hasOther = true, o.at, false
		return stepProbe
	case !s.hasOther:
		s.otherAt = o.at
	}
	s.hasOther = o.onlyOtherServes
	if !s.hasOther || o.at-s.since < patience || o.at-s.otherAt < patience/4 {
		return stepWait
	}
	s.since, s.isProbing = o.at, false
	s.moves++
	return stepLeave
}
