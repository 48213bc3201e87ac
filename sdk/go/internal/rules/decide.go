package rules

// Decides what a call does next: nothing, wait, run a period, or fail. Times are Unix milliseconds, within ClampMs.

import (
	"cmp"
	"slices"
)

const (
	// A period may begin skewMs before the servers' time reaches it.
	skewMs = 5 * 60 * 1000
	// A clock that is set to the wrong zone is off by less than wrongDateMs. Beyond it the date is wrong, and a call does not wait.
	wrongDateMs = 15 * 60 * 60 * 1000
	// A call within earlyMs of the end of a period, and within its last fifth, is an early call for the next one.
	earlyMs = 2000
	// The pause after a period's second lost attempt, and the limit up to which it doubles.
	pauseFirstMs, pauseMaxMs = 30 * 1000, 60 * 60 * 1000
	// After failuresMax failures, a call stops catching up and only runs its own period.
	failuresMax = 10
)

// A Call is what a program asks for.
type Call struct {
	// Every selects the period that contains AtMs, unless there is a Name.
	Every Schedule
	// AtMs is when the call was made. A loop passes the present.
	AtMs int64
	// Name and Zone are empty unless the program names them.
	Name, Zone      string
	IsLoop, CatchUp bool
	// After this many Attempts, an earlier period no longer precedes the call's own.
	Attempts     uint32
	RetryAfterMs int64
	// Failed has the periods that have failed in this call, which it does not try again.
	Failed []string
}

// A Verdict is the result of Decide.
type Verdict struct {
	Decision Decision
	// Period is the call's own, and LeftMs the time until it ends. A named period has no time left.
	Period string
	LeftMs int64
	// The caller logs the Notices once it has stored any change to the record.
	Notices []Notice
}

// A Decision is the next step of a call.
type Decision struct {
	Kind    Kind
	Period  string
	Attempt uint32
	Ms      int64
	Why     Reason
}

// A Kind tells which fields of a Decision are set.
type Kind string

const (
	// Nothing means that the call has nothing more to do.
	Nothing Kind = "done"
	// NeedsLock means that only the holder of the job's lock can decide.
	NeedsLock Kind = "needsLock"
	// Run means that the record has a new Attempt at the Period, which may be earlier than the call's own.
	Run Kind = "run"
	// Wait means that the call releases the lock, and asks again after Ms.
	Wait Kind = "wait"
	// Refuse means that the call fails.
	Refuse Kind = "refuse"
)

// A Reason explains a wait or a refusal.
type Reason string

const (
	// Early is a wait of a scheduler that has fired just before the period.
	Early Reason = "early"
	// Pause is a wait after an attempt that has failed or was lost.
	Pause Reason = "pause"
	// Clock is a wait until the servers' time reaches the period.
	Clock Reason = "clock"
	// UnknownPeriod refuses a period of which the record cannot tell whether it is done.
	UnknownPeriod Reason = "unknownPeriod"
	// UnknownZone refuses a job whose table neither the record nor this host has.
	UnknownZone Reason = "unknownZone"
	// Ahead refuses a period that is far in the servers' future.
	Ahead Reason = "ahead"
	// Behind refuses a period that is over by the servers' time, if a later one has begun.
	Behind Reason = "behind"
)

// Decide decides the next step of a call, and changes the record accordingly. The caller stores a change before it acts.
//
// The runner is nil without the lock. The only change is then to adopt a run that an old host has ended.
func (r *Record) Decide(call Call, nowMs int64, runner *Runner, zones Zones) Verdict {
	h := r.historyFor(call, runner, zones)
	if h == nil {
		return Verdict{Decision: Decision{Kind: Refuse, Why: UnknownZone}}
	}
	c := choice{History: h, call: call, zone: *cmp.Or(h.Offsets, &Offsets{}), nowMs: nowMs, runner: runner}
	h.scheduleNames(call.Every, c.zone)
	hasNews := false
	if r.Latest != nil {
		c.notices, hasNews = h.adopt(r.Latest, r.Version, call.Every, c.zone, nowMs)
		hasNews = hasNews && (runner != nil || r.Latest.State != Running)
	}
	if runner != nil && h.markLost(runner) {
		hasNews = true
	}
	c.own = h.ownPeriod(call, c.zone)
	v := Verdict{Period: c.own.name}
	if _, end := c.own.span(c.zone); call.Name == "" {
		v.LeftMs = max(1000*end-nowMs, 0)
	}
	chosen, d := c.choose()
	if d.Kind == Wait && call.IsLoop {
		d.Ms = min(d.Ms, max(v.LeftMs, 1))
	}
	if d.Kind == Run || d.Why == Pause || d.Kind == Nothing && hasNews {
		r.History = h
		if d.Kind == Run {
			if call.Every.Zoned {
				h.renew(call, nowMs, zones)
			}
			// The runner may have begun already, if the response was lost.
			e := h.attempt(runner.Token)
			if e == nil {
				e = r.begin(chosen, c.zone, runner, nowMs)
			}
			d.Period, d.Attempt = chosen.name, e.Attempt
		}
		v.Notices = append(c.notices, h.compact(c.zone)...)
	} else {
		v.Notices = slices.DeleteFunc(c.notices, func(it Notice) bool { return it.Kind != NoticePostponed })
	}
	v.Decision = d
	return v
}

// historyFor returns a copy of the history with the zone that applies to the call, or nil if it cannot get a table that it needs.
func (r *Record) historyFor(call Call, runner *Runner, zones Zones) *History {
	h := History{Version: version}
	switch {
	case r.History != nil:
		h = *r.History
		h.Entries = slices.Clone(h.Entries)
	case r.Latest != nil:
		h.Zone = r.Latest.Zone
	default:
		if runner != nil {
			h.SinceMs = runner.ServersMs
		}
		if every := call.Every; every.Offset != 0 || every.exists() && !every.Zoned && every.Seconds%Day == 0 {
			h.Zone = "UTC"
		} else if call.Zone == "" {
			h.Zone, h.Offsets = zones.Own()
		}
	}
	isRenamed := call.Zone != "" && call.Zone != h.Zone
	if isRenamed || h.Offsets == nil && call.Every.Zoned {
		h.Zone = cmp.Or(call.Zone, h.Zone)
		if h.Offsets = LookUp(zones, h.Zone); h.Offsets == nil {
			return nil
		}
	}
	return &h
}

// markLost applies what the lock's holder knows: any other attempt has lost the lock. It returns true if there was one.
func (h *History) markLost(runner *Runner) (hasFound bool) {
	for at := range h.Entries {
		if e := &h.Entries[at]; e.State == Running && e.Token != runner.Token {
			e.State, e.Lost, e.EndedMs, hasFound = Lost, increased(e.Lost), runner.ServersMs, true
		}
	}
	return hasFound
}

// renew replaces the zone's table with this host's. A table that disagrees about the present is not trusted, unless the
// program names the zone.
func (h *History) renew(call Call, nowMs int64, zones Zones) {
	if found := LookUp(zones, h.Zone); found != nil && (call.Zone != "" || found.At(nowMs/1000) == h.Offsets.At(nowMs/1000)) {
		h.Offsets = found
	}
}

// ownPeriod returns the period that the call asks for.
func (h *History) ownPeriod(call Call, zone Offsets) period {
	if call.Name != "" {
		if p, isFound := call.Every.named(call.Name); isFound {
			return p
		} else if at, p := h.find(period{name: call.Name}, zone); at >= 0 {
			return p
		} else if p, isFound := h.frontier(Schedule{}, zone).every.named(call.Name); isFound {
			return p
		}
		return period{name: call.Name}
	}
	current := call.Every.period(call.Every.indexAt(call.AtMs/1000, zone))
	start, end := current.span(zone)
	marginMs := min(earlyMs, 200*(end-start))
	if call.IsLoop || 1000*end-call.AtMs > marginMs {
		return current
	}
	// A job whose last run began at the very end of its period is scheduled for that time, such as 23:59:59.
	// A run that began long after its period shows nothing.
	lateness := func(it *entry) int64 {
		_, end := it.first().span(zone)
		return it.BeganMs - 1000*end
	}
	last := h.last(func(it *entry) bool { return it.BeganMs != 0 && it.Every.exists() && lateness(it) < 60_000 })
	if last != nil && lateness(last) >= -marginMs {
		return current
	}
	return call.Every.period(current.index + 1)
}

// A choice is among the call's own period and earlier ones that are unfinished.
type choice struct {
	*History
	call    Call
	zone    Offsets
	own     period
	nowMs   int64
	runner  *Runner
	notices []Notice
}

// choose returns the decision, and the period if that is to run one.
func (c *choice) choose() (period, Decision) {
	isOpen := c.isOpen(c.ownEntry())
	if c.runner == nil {
		return period{}, c.peek(isOpen)
	}
	if begun := c.attempt(c.runner.Token); begun != nil {
		return begun.first(), Decision{Kind: Run}
	}
	if at, _ := c.find(c.own, c.zone); isOpen {
		if obstacle := c.check(at >= 0); obstacle.Kind != "" {
			return period{}, obstacle
		}
		if at < 0 {
			c.notices = append(c.notices, c.recordGap(c.own, c.zone, c.nowMs)...)
		}
	}
	// Recording the gap may have given the period an entry.
	own := c.ownEntry()
	queue := c.queue(own, isOpen)
	shortest := int64(-1)
	for _, next := range queue {
		if pause := c.pauseMs(next); pause > 0 {
			if shortest < 0 || pause < shortest {
				shortest = pause
			}
			continue
		}
		if next == own && own.BeganMs == 0 {
			if started := c.started(); started != nil && !c.call.CatchUp {
				c.notices = append(c.notices, started.notice(NoticeAbandoned))
			}
			c.notices = append(c.notices, c.servedBefore(c.own, c.zone)...)
		}
		return next.first(), Decision{Kind: Run}
	}
	if len(queue) > 0 && (c.call.IsLoop || isOpen) {
		return period{}, Decision{Kind: Wait, Ms: shortest, Why: Pause}
	}
	for _, it := range queue {
		c.notices = append(c.notices, it.notice(NoticePostponed))
	}
	return period{}, Decision{Kind: Nothing}
}

// peek decides without the lock.
func (c *choice) peek(isOpen bool) Decision {
	start, _ := c.own.span(c.zone)
	if ms := 1000*start - c.nowMs; isOpen && c.call.Name == "" && 1 <= ms && ms <= earlyMs {
		return Decision{Kind: Wait, Ms: ms, Why: Early}
	} else if !isOpen && len(c.earlier()) == 0 {
		return Decision{Kind: Nothing}
	}
	return Decision{Kind: NeedsLock}
}

// queue returns the periods that the call may run, in order.
func (c *choice) queue(own *entry, isOpen bool) (queue []*entry) {
	var rest []*entry
	for _, it := range c.earlier() {
		switch {
		case c.clockWaitMs(it.first()) > 0:
		case it.Attempt < c.call.Attempts && !(c.call.CatchUp && max(it.Lost, it.Stopped) >= 2):
			queue = append(queue, it)
		default:
			// A period that keeps failing goes after the call's own. So does one that keeps crashing or being stopped, when catching up.
			rest = append(rest, it)
		}
	}
	slices.SortStableFunc(rest, func(a, b *entry) int {
		return cmp.Compare(int64(a.Attempt)+int64(a.Stopped), int64(b.Attempt)+int64(b.Stopped))
	})
	if isOpen && (c.call.CatchUp || len(queue) == 0) {
		queue = append(queue, own)
	}
	if c.call.CatchUp || len(queue) == 0 {
		queue = append(queue, rest...)
	}
	return queue
}

// ownEntry returns a copy of the entry that the call's own period has, or would get.
func (c *choice) ownEntry() *entry {
	at, p := c.find(c.own, c.zone)
	if at < 0 {
		return new(newEntry(c.own, 0, c.zone))
	}
	own := c.Entries[at]
	own.Period, own.Index, own.More = p.name, p.index, 0
	return &own
}

// isOpen returns true if the call still has to run its own period.
func (c *choice) isOpen(own *entry) bool {
	return own.State != Done && !slices.Contains(c.call.Failed, own.Period)
}

// check returns the zero value if the call's own period may begin.
func (c *choice) check(isRecorded bool) Decision {
	own, isNamed, serversMs := c.own, c.call.Name != "", c.runner.ServersMs
	start, end := own.span(c.zone)
	hasLater := c.last(func(it *entry) bool { return it.Every.hasLengthOf(own.every) && compare(it.Period, own.name) > 0 }) != nil
	// What was forgotten under another schedule does not concern this schedule's newest period.
	_, isComparable := own.every.named(c.Forgotten)
	switch waitMs := c.clockWaitMs(own); {
	case !isRecorded && (isNamed || hasLater || isComparable) && compare(own.name, c.Forgotten) <= 0:
		return Decision{Kind: Refuse, Why: UnknownPeriod}
	case hasLater && serversMs > 1000*end+skewMs && !isNamed && !(c.call.CatchUp && isRecorded):
		return Decision{Kind: Refuse, Why: Behind}
	case waitMs <= 0:
		return Decision{}
	case max(c.call.AtMs, 1000*start)-serversMs > wrongDateMs:
		return Decision{Kind: Refuse, Why: Ahead}
	default:
		return Decision{Kind: Wait, Ms: waitMs, Why: Clock}
	}
}

// clockWaitMs returns how long a period must wait for the servers' time.
func (c *choice) clockWaitMs(p period) int64 {
	start, _ := p.span(c.zone)
	return 1000*start - skewMs - c.runner.ServersMs
}

// started returns the latest period that was started, if it is unfinished and earlier than the call's own.
func (c *choice) started() *entry {
	if last := c.last(func(it *entry) bool { return it.State != Missed && c.isKnown(it) }); last != nil && c.isEarlier(last, c.ownEntry()) {
		return last
	}
	return nil
}

// earlier returns the earlier entries that the call should finish, oldest first.
func (c *choice) earlier() (due []*entry) {
	if !c.call.CatchUp {
		if started := c.started(); started != nil && c.call.IsLoop {
			return []*entry{started}
		}
		return nil
	}
	own := c.ownEntry()
	for at := range c.Entries {
		if it := &c.Entries[at]; len(c.call.Failed) < failuresMax && c.isEarlier(it, own) && !slices.Contains(c.call.Failed, it.Period) {
			due = append(due, it)
		}
	}
	return due
}

// isKnown is false for the names of another calendar, which the work of a scheduled call does not expect.
func (c *choice) isKnown(e *entry) bool { return e.Every.exists() || !c.call.Every.exists() }

func (c *choice) isEarlier(e, own *entry) bool {
	if e.State == Done || !c.isKnown(e) || compare(e.Period, own.Period) >= 0 {
		return false
	}
	// After a change of zone, a period of another schedule that is done may have come to serve the entry.
	at, _ := c.find(e.first(), c.zone)
	return at < 0 || c.Entries[at].State != Done
}

// pauseMs returns the time until the entry's next attempt may begin.
func (c *choice) pauseMs(e *entry) (pauseMs int64) {
	switch {
	case e.State == Failed:
		// The host that has failed gives the others a head start.
		if pauseMs = c.call.RetryAfterMs; e.Identity == c.runner.Identity {
			pauseMs += min(pauseMs, 1000)
		}
	case e.State == Lost && e.Lost >= 2:
		pauseMs = min(int64(pauseFirstMs)<<min(e.Lost-2, 7), pauseMaxMs)
		if start, end := e.first().span(c.zone); e.Every.exists() {
			pauseMs = min(pauseMs, 500*(end-start))
		}
	}
	// A pause that seems to begin in the future was stamped by a wrong clock.
	elapsedMs := c.runner.ServersMs - e.EndedMs
	if elapsedMs < -skewMs {
		return 0
	}
	return max(min(pauseMs-elapsedMs, pauseMs), 0)
}
