package rules

// The changes to a job's record: its history and its latest run, which are written in one transaction.

import (
	"math"
	"slices"
)

// How many characters of an error the latest run keeps, and how many an entry keeps.
const errorCharsMax, entryErrorCharsMax = 1000, 200

// A Record is the data of a job's two znodes.
type Record struct {
	// History is nil until a host of release 0.7 or later has used the job.
	History *History
	// Latest is nil if the job has never run, or if its znode was not read.
	Latest *Latest
	// Version is that of the job's znode.
	Version int32
}

// A Runner is the holder of the job's lock.
type Runner struct {
	Identity string
	Token    int64
	// ServersMs is the servers' time.
	ServersMs int64
}

// An Outcome is how an attempt has ended: Done, Stopped, or Failed with an error. One that has lost its lock records nothing.
type Outcome struct {
	State State
	Error string
}

// adopt adds a run that a host of release 0.6 has recorded at version. Such a run has only a name, which is read in schedule.
func (h *History) adopt(latest *Latest, version int32, schedule Schedule, zone Offsets, nowMs int64) (notices []Notice, isNew bool) {
	if h.Seen != nil && h.Seen.Token == latest.Token {
		return nil, false
	}
	if !schedule.exists() {
		schedule = h.frontier(Schedule{}, zone).every
	}
	resolve := func(name string) period {
		if at, known := h.find(period{name: name}, zone); at >= 0 {
			return known
		} else if scheduled, isFound := schedule.namedWithAnyOffset(name); isFound {
			return scheduled
		}
		return period{name: name}
	}
	p := resolve(latest.Period)
	// A finished run takes two writes, so after at most two, no other period was finished.
	if h.Seen != nil && (version-h.Seen.Version == 1 || version-h.Seen.Version == 2) {
		if at, _ := h.find(p, zone); at < 0 {
			notices = h.recordGap(p, zone, nowMs)
		}
	} else if h.forgetUpTo(latest.Period); latest.LastDone != nil {
		h.entry(resolve(latest.LastDone.Period), zone).complete()
		notices = h.forgetUnfinishedBefore(latest.LastDone.Period)
	}
	if e := h.entry(p, zone); e.State != Done || compare(e.Period, latest.Period) == 0 {
		e.copy(latest)
	}
	h.see(latest, version)
	return notices, true
}

// forgetUnfinishedBefore drops the unfinished periods that an old host may have finished: those from the last run that was
// seen up to name.
func (h *History) forgetUnfinishedBefore(name string) (notices []Notice) {
	h.Entries = slices.DeleteFunc(h.Entries, func(it entry) bool {
		isUnknown := it.State != Done && (h.Seen == nil || compare(it.Period, h.Seen.Period) >= 0) && compare(it.Period, name) < 0
		if isUnknown {
			notices = append(notices, it.notice(NoticeForgotten))
		}
		return isUnknown
	})
	return notices
}

func (h *History) see(latest *Latest, version int32) {
	h.Seen = &seen{latest.Period, latest.Token, version}
}

// attempt returns the entry of the running attempt with the token, or nil.
func (h *History) attempt(token int64) *entry {
	return h.last(func(it *entry) bool { return it.Token == token && it.State == Running })
}

func (e *entry) complete() { e.State, e.Progress, e.Error = Done, nil, "" }

// copy takes over an old host's attempt. A period that is done stays done.
func (e *entry) copy(latest *Latest) {
	wasDone := e.State == Done
	e.State, e.Attempt, e.Identity, e.Token = latest.State, max(e.Attempt, latest.Attempt), latest.Identity, latest.Token
	e.BeganMs, e.TookMs = int64(latest.Began), 0
	if latest.Seconds != nil {
		e.TookMs = int64(math.Round(1000 * min(max(*latest.Seconds, 0), lastSecond)))
	}
	e.EndedMs, e.Error, e.Progress = ClampMs(e.BeganMs+e.TookMs), truncated(latest.Error, entryErrorCharsMax), latest.Progress
	if wasDone {
		e.complete()
	}
}

// begin begins an attempt. The latest run never moves to an earlier period, which old hosts would take as a reason to repeat
// the later one.
func (r *Record) begin(p period, zone Offsets, runner *Runner, nowMs int64) *entry {
	e := r.History.entry(p, zone)
	e.State, e.Attempt, e.Identity, e.Token = Running, increased(e.Attempt), runner.Identity, runner.Token
	e.BeganMs, e.TookMs, e.EndedMs = nowMs, 0, 0
	latest := &Latest{
		Period: e.Period, State: Running, Attempt: e.Attempt, Identity: e.Identity, Token: e.Token,
		Began: Instant(nowMs), Zone: r.History.Zone, Progress: e.Progress,
	}
	if previous := r.Latest; previous != nil {
		order := compare(e.Period, previous.Period)
		if order < 0 || order == 0 && previous.State == Done {
			return e
		}
		if latest.LastDone = previous.LastDone; order == 0 {
			if latest.Error = previous.Error; latest.Progress == nil {
				latest.Progress = previous.Progress
			}
		}
	}
	r.History.see(latest, r.Version+1)
	r.Latest = latest
	return e
}

// Finish records how the runner's attempt at a period has ended. This needs no lock, and is safe to repeat.
// It returns false, and changes nothing, if another attempt at that period has begun.
func (r *Record) Finish(name string, runner *Runner, outcome Outcome, tookMs int64) bool {
	h, latest := r.History, r.Latest
	if h == nil {
		return false
	}
	e := h.last(func(it *entry) bool { return it.Token == runner.Token && it.Period == name })
	if e == nil {
		// The response to this write may have been lost, and the entry merged since.
		at, _ := h.find(period{name: name}, Offsets{})
		return at >= 0 && h.Entries[at].State == Done && h.Entries[at].Token == 0 && outcome.State == Done
	}
	if e.State != Running && e.State != Lost {
		return true
	}
	if latest != nil && (h.Seen == nil || h.Seen.Token != latest.Token) && compare(latest.Period, name) == 0 {
		return false
	}
	if e.State == Lost {
		e.Lost = decreased(e.Lost)
	}
	e.TookMs, e.EndedMs = ClampMs(tookMs), ClampMs(runner.ServersMs)
	switch e.State = outcome.State; e.State {
	case Done:
		e.complete()
	case Stopped:
		e.Attempt, e.Stopped = decreased(e.Attempt), increased(e.Stopped)
	case Failed:
		e.Error = truncated(outcome.Error, entryErrorCharsMax)
	}
	if latest != nil && latest.Token == runner.Token {
		latest.end(e, outcome)
		h.see(latest, r.Version+1)
	}
	return true
}

func (l *Latest) end(e *entry, outcome Outcome) {
	l.Attempt, l.Seconds = e.Attempt, new(float64(e.TookMs)/1000)
	switch l.State = outcome.State; l.State {
	case Done:
		l.Error, l.Progress, l.LastDone = "", nil, &PeriodDone{l.Period, l.Identity, Instant(ClampMs(e.BeganMs + e.TookMs))}
	case Failed:
		l.Error = truncated(outcome.Error, errorCharsMax)
	}
}

func increased(count uint32) uint32 { return min(count, math.MaxUint32-1) + 1 }

func decreased(count uint32) uint32 { return max(count, 1) - 1 }

func truncated(text string, chars int) string {
	runes := []rune(text)
	return string(runes[:min(len(runes), chars)])
}

// ClampMs limits a time to those that a record may contain.
func ClampMs(ms int64) int64 { return min(max(ms, 0), 1000*lastSecond) }
