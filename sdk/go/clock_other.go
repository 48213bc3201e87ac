//go:build !linux

package quorate

import "time"

// now returns monotonic time, which may stop while the system is suspended.
func now() time.Duration { return time.Since(loaded) }

func processStart() time.Duration { return never }
