package quorate

// How long a session is certain to live, and the deadlines of a holder that follow from it. No I/O and no clock.

import "time"

// Parts of the session timeout, counted from the last confirmation. Work starts only if the next one is due before ageStop.
// After a gap in the heartbeats, that takes a quarter on ZooKeeper.
const ageStart, ageSteadyStart, ageStop, ageEnd = 3.0 / 8, 5.0 / 8, 2.0 / 3, 11.0 / 12

type beat struct{ sent, answered time.Duration }

// evidence derives confirmations from answered heartbeats: the leader heard from the session id at time at, or later.
type evidence struct {
	id                    int64
	at, timeout, openedAt time.Duration
	beats                 []beat
}

func (e *evidence) add(id int64, timeout time.Duration, last beat, isQuorate bool) {
	if id != e.id {
		// The leader took part in the session's handshake, which this process sent.
		e.id, e.at, e.timeout, e.beats = id, e.openedAt, timeout, nil
	}
	e.timeout = min(e.timeout, timeout)
	if isQuorate {
		e.at = last.sent
	}
	// A ZooKeeper follower reports its sessions to the leader every half tick, at most a quarter of the timeout.
	for _, earlier := range e.beats {
		if earlier.answered <= last.sent-e.timeout/4 {
			e.at = max(e.at, earlier.sent)
		}
	}
	e.beats = append(e.beats[max(0, len(e.beats)-7):], last)
}

// deadlines has the times of one holder's stop signal and loss. The first of each counts.
type deadlines struct {
	isSignalled, isLost            bool
	signalledAt, lostAt, checkedAt time.Duration
}

func (d *deadlines) markSignal(at time.Duration) {
	if !d.isSignalled {
		d.isSignalled, d.signalledAt = true, at
	}
}

func (d *deadlines) markLoss(at time.Duration) {
	if d.markSignal(at); !d.isLost {
		d.isLost, d.lostAt = true, at
	}
}

// apply takes the part of the timeout that has passed since the last confirmation.
func (d *deadlines) apply(at time.Duration, age float64, timeout time.Duration) {
	if age >= ageStop {
		d.markSignal(at)
	}
	if age >= ageEnd {
		d.markLoss(at - time.Duration((min(age, 2)-ageEnd)*float64(timeout)))
	}
}

// checkOverrun returns true once the work's time to stop has run out. It must be called regularly: a gap that exceeds the
// grace is a pause of the process, and does not count.
func (d *deadlines) checkOverrun(at, timeout time.Duration) bool {
	grace := timeout / 4
	if gap := at - d.checkedAt; gap > grace {
		d.signalledAt = min(at, d.signalledAt+gap)
	}
	d.checkedAt = at
	return d.isLost && at >= max(d.lostAt+timeout/24, d.signalledAt+grace)
}
