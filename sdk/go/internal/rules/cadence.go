package rules

import "slices"

const (
	// gapsMax is how many gaps between calls are remembered.
	gapsMax = 8
	// Calls that follow each other sooner than duplicateMs are duplicates of one firing.
	duplicateMs = 50
)

// Cadence learns from a process's calls of one job whether its scheduler will call again within the period.
// Times are milliseconds of a monotonic clock.
type Cadence struct {
	// gapsMs has the recent times from the end of one call to the start of the next.
	gapsMs  []int64
	endedMs int64
	// hasEnded is false once the next call has begun.
	hasEnded, hasSucceeded bool
}

// OnCall notes the start of a call.
func (c *Cadence) OnCall(nowMs int64) {
	if !c.hasEnded {
		return
	}
	c.hasEnded = false
	if gapMs, count := nowMs-c.endedMs, len(c.gapsMs); c.hasSucceeded && gapMs >= duplicateMs {
		c.gapsMs = append(c.gapsMs[max(0, count+1-gapsMax):], gapMs)
	} else if count > 0 {
		// This may be a retry, which promises no further call. It can only show that calls are rarer.
		c.gapsMs[count-1] = max(gapMs, c.gapsMs[count-1])
	}
}

// OnReturn notes the end of a call.
func (c *Cadence) OnReturn(nowMs int64, hasSucceeded bool) {
	c.endedMs, c.hasEnded, c.hasSucceeded = nowMs, true, hasSucceeded
}

// ExpectsAnother returns true if another call is due well within the time that the period has left.
func (c *Cadence) ExpectsAnother(leftMs int64) bool {
	return len(c.gapsMs) >= 2 && 2*slices.Max(c.gapsMs) < leftMs
}
