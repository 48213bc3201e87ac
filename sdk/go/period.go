package quorate

// Names and orders the periods of a job, as the Rust recipes do. No clock.

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

const daySeconds = 24 * 60 * 60

type period struct {
	name string
	// utcName is the name without the job's time zone, if that differs.
	utcName string
	// left is the time until the next period begins.
	left time.Duration
}

func checkInterval(interval, offset time.Duration) error {
	if interval < time.Second || interval%time.Second != 0 {
		return fmt.Errorf("the interval %v is not valid: use whole seconds, at least 1", interval)
	}
	if offset < 0 || offset >= interval || offset%time.Second != 0 {
		return fmt.Errorf("the offset %v is not valid: use whole seconds, less than the interval %v", offset, interval)
	}
	return nil
}

// periodAt counts intervals from 1970 in UTC. Whole days without an offset follow the zone of the job's record, if it has one.
func periodAt(at time.Time, interval, offset time.Duration, zone string) (period, error) {
	length := int64(interval / time.Second)
	begin := time.Unix(max(0, at.Add(-offset).Unix())/length*length, 0).Add(offset).UTC()
	if length%daySeconds != 0 {
		return period{name: begin.Format(time.RFC3339), left: begin.Add(interval).Sub(at)}, nil
	}
	utc := period{name: begin.Format(time.DateOnly), left: begin.Add(interval).Sub(at)}
	// The CLI records UTC0 if /etc/localtime is a copy of the UTC zone, as in many containers.
	if zone == "" || zone == "UTC0" || offset != 0 {
		return utc, nil
	}
	location, err := time.LoadLocation(zone)
	if err != nil || location == time.Local {
		return period{}, fmt.Errorf("%w: the job counts days in the time zone %q, which is unknown here: import time/tzdata, "+
			"or if it is a POSIX rule, run the job only with `quorate lock --every`", ErrIncompatiblePath, zone)
	}
	_, eastSeconds := at.In(location).Zone()
	begin = time.Unix((at.Unix()+int64(eastSeconds))/length*length, 0).UTC()
	year, month, day := begin.Add(interval).Date()
	end := time.Date(year, month, day, 0, 0, 0, 0, location)
	if end.Day() != day {
		// The clocks skip that midnight.
		_, end = end.ZoneBounds()
	}
	local := period{name: begin.Format(time.DateOnly), left: end.Sub(at)}
	if local.name != utc.name {
		local.utcName = utc.name
	}
	return local, nil
}

// comparePeriods orders names as text, but embedded numbers by value: 2026-W9 equals 2026-W09, and precedes 2026-W10.
func comparePeriods(one, other string) int {
	for one != "" && other != "" {
		number, rest := cutNumber(one)
		otherNumber, otherRest := cutNumber(other)
		order := cmp.Or(cmp.Compare(len(number), len(otherNumber)), cmp.Compare(number, otherNumber))
		if rest == one || otherRest == other {
			order, rest, otherRest = cmp.Compare(one[0], other[0]), one[1:], other[1:]
		}
		if order != 0 {
			return order
		}
		one, other = rest, otherRest
	}
	return cmp.Compare(len(one), len(other))
}

// cutNumber returns the leading digits without leading zeros, and the text after them.
func cutNumber(text string) (number, rest string) {
	rest = strings.TrimLeft(text, "0123456789")
	return strings.TrimLeft(text[:len(text)-len(rest)], "0"), rest
}
