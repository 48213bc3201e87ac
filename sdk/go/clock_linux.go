package quorate

import (
	"bytes"
	"os"
	"strconv"
	"syscall"
	"time"
	"unsafe"
)

// now returns monotonic time that includes system suspension, unlike Go's own.
func now() time.Duration {
	const clockBoottime = 7
	var moment syscall.Timespec
	if _, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&moment)), 0); errno != 0 {
		return time.Since(loaded)
	}
	return time.Duration(moment.Nano())
}

func processStart() time.Duration {
	const tick = 10 * time.Millisecond // USER_HZ
	stat, _ := os.ReadFile("/proc/self/stat")
	if fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]); len(fields) > 19 {
		if ticks, err := strconv.ParseInt(string(fields[19]), 10, 64); err == nil && time.Duration(ticks)*tick <= now() {
			return time.Duration(ticks) * tick
		}
	}
	return never
}
