package rules

// Divides time into numbered periods, names them, and tells when periods of two schedules are the same.
//
// Times are Unix seconds. A local time counts the seconds since 1970-01-01 00:00 on the clocks of the job's zone.

import "time"

const (
	// Day is in seconds.
	Day = 24 * 60 * 60
	// lastSecond is the start of the year 9000. Later clocks are clamped to it, so that every period ends before the year 10000.
	lastSecond = 221_845_392_000
	// The longest periods are about 500 years.
	secondsMax, monthsMax = 500 * 365 * Day, 500 * 12
)

// A Schedule has periods of a number of seconds or else months, counted from 1970-01-01. The zero value stands for none.
type Schedule struct {
	Seconds int64 `json:"seconds,omitzero"`
	Months  int64 `json:"months,omitzero"`
	// Offset delays the start of each period, in seconds.
	Offset int64 `json:"offset,omitzero"`
	// Zoned periods are counted in the job's zone, and not in UTC.
	Zoned bool `json:"zoned,omitzero"`
}

// A period of the program's own calendar has only a name.
type period struct {
	name  string
	every Schedule
	index int64
}

// NewSchedule lets days and months follow the job's zone. With an offset, they do so only if the program names the zone.
func NewSchedule(seconds, months, offset int64, namesZone bool) Schedule {
	return Schedule{seconds, months, offset, seconds%Day == 0 && (offset == 0 || namesZone)}
}

func (s Schedule) exists() bool { return s != Schedule{} }

// IsValid returns true if the length and the offset are within their limits.
func (s Schedule) IsValid() bool {
	if s.Months == 0 {
		return s.Seconds <= secondsMax && 0 <= s.Offset && s.Offset < s.Seconds
	}
	return 1 <= s.Months && s.Months <= monthsMax && s.Seconds == 0 && 0 <= s.Offset && s.Offset < 28*Day
}

// indexMax returns the highest index of a period that a record may contain.
func (s Schedule) indexMax() int64 { return s.localIndex(lastSecond + 2*Day) }

// hasLengthOf is also true if neither schedule exists.
func (s Schedule) hasLengthOf(other Schedule) bool {
	return s.Seconds == other.Seconds && s.Months == other.Months
}

func (s Schedule) period(index int64) period {
	layout := time.DateOnly
	if s.Months != 0 {
		layout = "2006-01"
	} else if s.Seconds%Day != 0 {
		layout = time.RFC3339
	}
	return period{civil(s.localStart(index)).Format(layout), s, index}
}

func (s Schedule) start(index int64, zone Offsets) int64 {
	if s.Zoned {
		return zone.instant(s.localStart(index))
	}
	return s.localStart(index)
}

// indexAt returns the index of the period that contains at. Times before the first period belong to it.
func (s Schedule) indexAt(at int64, zone Offsets) int64 {
	local := at
	if s.Zoned {
		local += zone.At(at)
	}
	index := s.localIndex(local)
	// The clocks may have gone back across the boundary.
	if s.start(index+1, zone) <= at {
		index++
	}
	return index
}

// named returns the period of this schedule that has the name, if there is one.
func (s Schedule) named(name string) (_ period, isFound bool) {
	local, isFound := s.localStartOf(name)
	if !isFound {
		return period{}, false
	}
	p := s.period(s.localIndex(local))
	return p, compare(p.name, name) == 0
}

// namedWithAnyOffset is like named, with whichever offset gives a period that name. Release 0.6 records only the name.
func (s Schedule) namedWithAnyOffset(name string) (_ period, isFound bool) {
	if local, isFound := s.localStartOf(name); isFound && s.Months == 0 {
		s.Offset = local % s.Seconds
	}
	return s.named(name)
}

// localStartOf returns the local time at which a period with this name would begin.
func (s Schedule) localStartOf(name string) (start int64, isFound bool) {
	n, isDate := numbers(name), s.Seconds%Day == 0
	switch {
	case s.Months > 0 && len(n) == 2:
		start = s.Offset
	case s.Seconds > 0 && isDate && len(n) == 3:
		start = (n[2]-1)*Day + s.Offset%Day
	case s.Seconds > 0 && !isDate && len(n) == 6:
		start = (n[2]-1)*Day + n[3]*3600 + n[4]*60 + n[5]
	default:
		return 0, false
	}
	year, month := n[0], n[1]
	start += monthStart((year-1970)*12 + month - 1)
	return start, 1970 <= year && year < 9000 && 1 <= month && month <= 12 && 0 <= start && start < lastSecond
}

func (s Schedule) localStart(index int64) int64 {
	if s.Months == 0 {
		return index*s.Seconds + s.Offset
	}
	return monthStart(index*s.Months) + s.Offset
}

func (s Schedule) localIndex(local int64) int64 {
	elapsed := max(local-s.Offset, 0)
	if s.Months == 0 {
		return elapsed / s.Seconds
	}
	year, month, _ := civil(elapsed).Date()
	return int64((year-1970)*12+int(month)-1) / s.Months
}

// span returns zeros for a period without a schedule.
func (p period) span(zone Offsets) (start, end int64) {
	return p.every.start(p.index, zone), p.every.start(p.index+1, zone)
}

// isSame returns true if one run serves both periods: they have the same name and length, or overlap for more than half of
// the longer. If an offset has moved by exactly half a period, equal indices decide.
func (p period) isSame(other period, zone Offsets) bool {
	hasName := compare(p.name, other.name) == 0
	if !p.every.exists() || !other.every.exists() {
		return hasName
	}
	start, end := p.span(zone)
	otherStart, otherEnd := other.span(zone)
	overlap, longer := min(end, otherEnd)-max(start, otherStart), max(end-start, otherEnd-otherStart)
	isTie := 2*overlap == longer && p.index == other.index
	return 2*overlap > longer || p.every.hasLengthOf(other.every) && (hasName || isTie)
}

func civil(local int64) time.Time { return time.Unix(local, 0).UTC() }

// monthStart returns the local time at which the month begins that is this many months after January 1970.
func monthStart(months int64) int64 {
	return time.Date(1970, time.Month(months+1), 1, 0, 0, 0, 0, time.UTC).Unix()
}
