package rules

// The outcomes of a job's periods, as the znode PATH/periods stores them.

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"slices"
)

const (
	// version is that of the stored format. Other versions are refused.
	version = 1
	// The newest entries keep their details. Older ones that are done are merged.
	detailed, entriesMax = 32, 100
)

// History is the data of PATH/periods.
type History struct {
	Version uint32 `json:"version"`
	// Zone is empty if an earlier release has created the job in UTC.
	Zone string `json:"zone,omitzero"`
	// Offsets is set once a host that knows the zone has run the job.
	Offsets *Offsets `json:"offsets,omitzero"`
	// SinceMs is the servers' time at the job's first run. No earlier period is missed.
	SinceMs int64 `json:"sinceMs,omitzero"`
	// The outcome of a period without an entry is unknown, unless its name sorts after Forgotten.
	Forgotten string `json:"forgotten,omitzero"`
	// Seen is the latest run that the entries include. Another one was written by a host of release 0.6.
	Seen *seen `json:"seen,omitzero"`
	// Entries are ordered by name.
	Entries []entry `json:"entries,omitempty"`
	// Rest has the fields of later releases.
	Rest jsontext.Value `json:",embed"`
}

type seen struct {
	Period string `json:"period"`
	Token  int64  `json:"token"`
	// Version is that of the job's znode.
	Version int32 `json:"version"`
}

// An entry is the outcome of one period, or of a stretch of consecutive periods.
type entry struct {
	// Period is the name of the first period, and More the number of those after it.
	Period string   `json:"period"`
	State  State    `json:"state"`
	Every  Schedule `json:"every,omitzero"`
	Index  int64    `json:"index,omitzero"`
	More   int64    `json:"more,omitzero"`
	// Start and End are Unix seconds, for readers without a calendar. No decision uses them.
	Start int64 `json:"start,omitzero"`
	End   int64 `json:"end,omitzero"`
	// Attempt counts the attempts, except those that were stopped.
	Attempt uint32 `json:"attempt,omitzero"`
	Lost    uint32 `json:"lost,omitzero"`
	Stopped uint32 `json:"stopped,omitzero"`
	// EndedMs is the servers' time at which the last attempt ended, or was found to be lost.
	EndedMs int64 `json:"endedMs,omitzero"`
	// BeganMs is when the last attempt began, by its runner's clock.
	BeganMs  int64  `json:"beganMs,omitzero"`
	TookMs   int64  `json:"tookMs,omitzero"`
	Identity string `json:"identity,omitzero"`
	Token    int64  `json:"token,omitzero"`
	Error    string `json:"error,omitzero"`
	// Progress is the checkpoint of a Rust runner.
	Progress jsontext.Value `json:"progress,omitzero"`
}

// A State is the outcome of a period.
type State string

// The states. The runner of a Lost attempt may still record its result, until the next attempt begins.
const (
	Missed  State = "missed"
	Running State = "running"
	Stopped State = "stopped"
	Failed  State = "failed"
	Lost    State = "lost"
	Done    State = "done"
)

// A Notice names periods that are not done, which the runner logs.
type Notice struct {
	Kind        NoticeKind
	First, Last string
}

// A NoticeKind is what has happened to the periods of a Notice.
type NoticeKind string

const (
	// NoticeMissed means that no host has started the periods.
	NoticeMissed NoticeKind = "missed"
	// NoticeAbandoned means that a later period begins while this one is unfinished.
	NoticeAbandoned NoticeKind = "abandoned"
	// NoticePostponed means that a later call catches up on the period, because it is pausing between attempts.
	NoticePostponed NoticeKind = "postponed"
	// NoticeForgotten means that the periods were unfinished, and that their outcome is now unknown.
	NoticeForgotten NoticeKind = "forgotten"
	// NoticeServed means that the period has not run under its own name, because one of another schedule has served it.
	NoticeServed NoticeKind = "served"
)

// newEntry returns an entry without attempts, for first and more further periods.
func newEntry(first period, more int64, zone Offsets) entry {
	start, end := first.every.start(first.index, zone), first.every.start(first.index+more+1, zone)
	return entry{Period: first.name, State: Missed, Every: first.every, Index: first.index, More: more, Start: start, End: end}
}

func (e *entry) first() period { return period{e.Period, e.Every, e.Index} }

func (e *entry) last() period {
	if !e.Every.exists() {
		return e.first()
	}
	return e.Every.period(e.Index + e.More)
}

func (e *entry) notice(kind NoticeKind) Notice { return Notice{kind, e.Period, e.last().name} }

// find returns this entry's period that is the same as wanted.
func (e *entry) find(wanted period, zone Offsets) (_ period, isFound bool) {
	if !e.Every.exists() {
		return e.first(), e.first().isSame(wanted, zone)
	}
	contains := func(index int64) bool { return e.Index <= index && index <= e.Index+e.More }
	if wanted.every == e.Every {
		return wanted, contains(wanted.index)
	}
	var indices []int64
	if named, isFound := e.Every.named(wanted.name); isFound {
		indices = append(indices, named.index)
	}
	if start, end := wanted.span(zone); wanted.every.exists() {
		middle := (start + end) / 2
		indices = append(indices, e.Every.indexAt(middle, zone), e.Every.indexAt(middle-1, zone))
	}
	for _, index := range indices {
		if contains(index) && e.Every.period(index).isSame(wanted, zone) {
			return e.Every.period(index), true
		}
	}
	return period{}, false
}

// stretch returns a stretch with this entry's outcome and counts, but without the details of an attempt.
func (e *entry) stretch(first period, more int64, zone Offsets) entry {
	stretch := newEntry(first, more, zone)
	if stretch.State = e.State; e.State != Done {
		stretch.Attempt, stretch.Lost, stretch.EndedMs = e.Attempt, e.Lost, e.EndedMs
	}
	return stretch
}

func (e *entry) continues(earlier *entry) bool {
	return e.Every.exists() && e.Every == earlier.Every && e.Index == earlier.Index+earlier.More+1
}

func (e *entry) isValid() bool {
	var indexMax int64
	if e.Every.IsValid() {
		indexMax = e.Every.indexMax()
	} else if e.Every.exists() {
		return false
	}
	return e.Period != "" && slices.Contains([]State{Missed, Running, Stopped, Failed, Lost, Done}, e.State) &&
		0 <= e.Index && 0 <= e.More && e.More <= indexMax-e.Index && e.BeganMs == ClampMs(e.BeganMs) && e.EndedMs == ClampMs(e.EndedMs)
}

// ParseHistory returns nil if data is not a history of this version.
func ParseHistory(data []byte) *History {
	var h History
	if json.Unmarshal(data, &h) != nil || h.Version != version || h.Offsets != nil && !h.Offsets.isValid() {
		return nil
	}
	for at := range h.Entries {
		if !h.Entries[at].isValid() {
			return nil
		}
	}
	return &h
}

// Encode returns the znode's data, which is nil without a history.
func (h *History) Encode() []byte {
	if h == nil {
		return nil
	}
	return encode(h)
}

// encode cannot fail: all raw values have been parsed, and invalid text is replaced.
func encode(value any) []byte {
	data, _ := json.Marshal(value, jsontext.AllowInvalidUTF8(true))
	return data
}

// find returns the position of the entry that serves wanted, or -1, and the period as that entry names it. Of several
// entries, one that is done is preferred, and then one with the same name.
func (h *History) find(wanted period, zone Offsets) (position int, found period) {
	position, best := -1, -1
	for at := range h.Entries {
		p, isFound := h.Entries[at].find(wanted, zone)
		rank := 0
		if h.Entries[at].State == Done {
			rank += 2
		}
		if p.name == wanted.name {
			rank++
		}
		if isFound && rank > best {
			position, found, best = at, p, rank
		}
	}
	return position, found
}

// entry returns the entry of wanted alone. It is split from its stretch, or added without attempts.
func (h *History) entry(wanted period, zone Offsets) *entry {
	at, p := h.find(wanted, zone)
	if at < 0 {
		return h.insert(newEntry(wanted, 0, zone))
	} else if h.Entries[at].More == 0 {
		return &h.Entries[at]
	}
	whole := h.remove(at)
	before := p.index - whole.Index
	if before > 0 {
		h.insert(whole.stretch(whole.first(), before-1, zone))
	}
	if before < whole.More {
		h.insert(whole.stretch(whole.Every.period(p.index+1), whole.More-before-1, zone))
	}
	return h.insert(whole.stretch(p, 0, zone))
}

func (h *History) insert(e entry) *entry {
	at := slices.IndexFunc(h.Entries, func(it entry) bool { return compare(it.Period, e.Period) > 0 })
	if at < 0 {
		at = len(h.Entries)
	}
	h.Entries = slices.Insert(h.Entries, at, e)
	return &h.Entries[at]
}

func (h *History) remove(at int) entry {
	removed := h.Entries[at]
	h.Entries = slices.Delete(h.Entries, at, at+1)
	return removed
}

// last returns the last entry that matches, or nil.
func (h *History) last(matches func(*entry) bool) *entry {
	for at := range slices.Backward(h.Entries) {
		if matches(&h.Entries[at]) {
			return &h.Entries[at]
		}
	}
	return nil
}

// frontier returns the scheduled period up to which the job has come: the one that starts last, if it has the length of
// every, and otherwise the one that ends last. Of several, that of the last entry counts. It is the zero value if there is none.
func (h *History) frontier(every Schedule, zone Offsets) period {
	lastBy := func(boundary int64) (last *entry) {
		var latest int64
		for at := range h.Entries {
			e := &h.Entries[at]
			if time := e.Every.start(e.Index+e.More+boundary, zone); e.Every.exists() && (last == nil || time >= latest) {
				last, latest = e, time
			}
		}
		return last
	}
	last := lastBy(0)
	if last == nil {
		return period{}
	} else if !last.Every.hasLengthOf(every) {
		last = lastBy(1)
	}
	return last.last()
}

// recordGap records the periods between the frontier and next as missed. They belong to the frontier's schedule, so a new
// schedule misses nothing before its first call.
func (h *History) recordGap(next period, zone Offsets, nowMs int64) []Notice {
	frontier := h.frontier(next.every, zone)
	every, first := frontier.every, frontier.index+1
	if !every.exists() || !next.every.exists() {
		return nil
	}
	// If the servers' clock was ahead at the first run, its time says nothing.
	if h.SinceMs <= nowMs {
		first = max(first, every.indexAt(h.SinceMs/1000, zone))
	}
	start, end := next.span(zone)
	last := every.period(every.indexAt(start-1, zone))
	lastStart, lastEnd := last.span(zone)
	more := last.index - first
	if 2*(lastEnd-start) > min(lastEnd-lastStart, end-start) || last.isSame(next, zone) {
		more--
	}
	if more < 0 {
		return nil
	}
	return []Notice{h.insert(newEntry(every.period(first), more, zone)).notice(NoticeMissed)}
}

// scheduleNames gives every to the named periods that belong to it, so that gaps are counted from them and never cover them.
func (h *History) scheduleNames(every Schedule, zone Offsets) {
	for at := range h.Entries {
		if e := &h.Entries[at]; every.exists() && !e.Every.exists() {
			if p, isFound := every.named(e.Period); isFound {
				e.Every, e.Index = every, p.index
				e.Start, e.End = p.span(zone)
			}
		}
	}
}

// servedBefore reports a date before next that a changed schedule has left out. Work that goes by the name would lose it.
func (h *History) servedBefore(next period, zone Offsets) []Notice {
	if !next.every.exists() || next.every.Seconds%Day != 0 || next.index == 0 {
		return nil
	}
	previous := next.every.period(next.index - 1)
	served, _ := h.find(previous, zone)
	if named, _ := h.find(period{name: previous.name}, zone); served < 0 || named >= 0 {
		return nil
	}
	return []Notice{{NoticeServed, previous.name, previous.name}}
}

// forgetUpTo makes the outcome of name and all earlier periods unknown, unless they have an entry.
func (h *History) forgetUpTo(name string) {
	if compare(name, h.Forgotten) > 0 {
		h.Forgotten = name
	}
}

// compact keeps the history bounded. It gives up details first, then old periods that are done, and unfinished ones last.
func (h *History) compact(zone Offsets) (notices []Notice) {
	for h.merge(func(it *entry) bool { return it.State == Done }, zone) {
	}
	for len(h.Entries) > entriesMax {
		if h.merge(func(it *entry) bool { return it.State != Done && it.State != Running }, zone) {
			continue
		}
		cheapest := 0
		for at := range len(h.Entries) - detailed {
			if h.worth(at) < h.worth(cheapest) {
				cheapest = at
			}
		}
		dropped := h.remove(cheapest)
		if h.forgetUpTo(dropped.last().name); dropped.State != Done {
			notices = append(notices, dropped.notice(NoticeForgotten))
		}
	}
	return notices
}

// worth ranks an entry for compact. The newest entry of each length stays, because its period may be current.
func (h *History) worth(at int) (worth int) {
	e := &h.Entries[at]
	if e.State == Running {
		worth += 4
	}
	if !slices.ContainsFunc(h.Entries[at+1:], func(it entry) bool { return it.Every.hasLengthOf(e.Every) }) {
		worth += 2
	}
	if e.State != Done {
		worth++
	}
	return worth
}

// merge joins the oldest two consecutive entries of a kind, apart from the detailed ones. It returns false if there are none.
func (h *History) merge(isKind func(*entry) bool, zone Offsets) bool {
	for second := range len(h.Entries) - detailed {
		for first := range second {
			if one := &h.Entries[first]; isKind(&h.Entries[second]) && isKind(one) && h.Entries[second].continues(one) {
				two := h.remove(second)
				if one.State != two.State {
					one.State = Failed
				}
				one.Attempt, one.Lost, one.EndedMs = max(one.Attempt, two.Attempt), max(one.Lost, two.Lost), max(one.EndedMs, two.EndedMs)
				*one = one.stretch(one.first(), one.More+two.More+1, zone)
				return true
			}
		}
	}
	return false
}
