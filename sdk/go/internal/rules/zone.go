package rules

// A time zone as a table of offsets, so that a host needs no time zone database to follow it.

import "math"

// TablePast and TableFuture are how far a table reaches, in seconds. Beyond that, the nearest offset applies.
const TablePast, TableFuture = 400 * Day, 3650 * Day

// Offsets are those of a zone, in seconds east of UTC. The zero value is UTC.
type Offsets struct {
	// First is the offset before the first transition.
	First int64 `json:"first,omitzero"`
	// Transitions has Unix times, ascending, with the offset from then on.
	Transitions [][2]int64 `json:"transitions,omitempty"`
}

// Zones are the time zones that a host knows.
type Zones interface {
	// Find looks up a name from the tz database, or a POSIX rule. It returns nil for an unknown one.
	Find(name string) *Offsets
	// Own returns the name and the table of the process's own zone.
	Own() (string, *Offsets)
}

// LookUp is like Find, but never looks up the names of UTC, because a container may have another zone mounted over their file.
func LookUp(zones Zones, name string) *Offsets {
	switch name {
	case "", "UTC", "Etc/UTC", "UTC0":
		return &Offsets{}
	}
	return zones.Find(name)
}

// At returns the offset at a Unix time.
func (o Offsets) At(at int64) int64 {
	offset := o.First
	for _, it := range o.Transitions {
		if it[0] > at {
			break
		}
		offset = it[1]
	}
	return offset
}

// instant returns the first Unix time at which the local clocks show local or a later time.
func (o Offsets) instant(local int64) int64 {
	since, offset := int64(math.MinInt64), o.First
	for _, it := range o.Transitions {
		if local-offset < it[0] {
			break
		}
		since, offset = it[0], it[1]
	}
	return max(since, local-offset)
}

func (o Offsets) isValid() bool {
	isOffset := func(offset int64) bool { return -2*Day <= offset && offset < 2*Day }
	var previous int64
	for _, it := range o.Transitions {
		if it[0] < previous || it[0] >= lastSecond || !isOffset(it[1]) {
			return false
		}
		previous = it[0]
	}
	return isOffset(o.First)
}
