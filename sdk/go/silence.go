package quorate

// Decides when to leave a silent server. No I/O.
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
	isStalled                    bool
	currentResponds, otherServes bool
}

type silence struct {
	previous                            observation
	since, probedAt, otherAt, notBefore time.Duration
	isProbing, hasOther                 bool
	// moves counts the moves since the last confirmation.
	moves int
}

func (s *silence) observe(o observation) step {
	if o.confirmedAt != s.previous.confirmedAt {
		s.moves, s.notBefore = 0, 0
	}
	wasPaused := o.at-s.previous.at > o.timeout/8
	s.previous = o
	if !o.isStalled || wasPaused {
		s.since, s.isProbing = o.at, false
	}
	if !s.hasOther {
		s.otherAt = o.at
	}
	s.hasOther = s.isProbing && o.otherServes && !o.currentResponds
	switch {
	case s.hasOther && o.at-s.since >= o.timeout/4 && o.at-s.otherAt >= o.timeout/16:
		s.since, s.isProbing, s.hasOther = o.at, false, false
		s.notBefore = o.at + (o.timeout/8)<<min(s.moves, 4)
		s.moves++
		return stepLeave
	case s.hasOther, o.at-s.since < o.timeout/8, o.at < s.notBefore, s.isProbing && o.at-s.probedAt < o.timeout/8:
		return stepWait
	}
	s.isProbing, s.probedAt = true, o.at
	return stepProbe
}
