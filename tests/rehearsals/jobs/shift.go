//go:build overlay

// Go reads the clock without libc, so builds.py adds this counterpart of shift.c to the package time.
package time

import (
	"sync/atomic"
	"syscall"
	"unsafe"
)

var shiftSeconds = func() *atomic.Int64 {
	path, _ := syscall.Getenv("CLOCK_FILE")
	file, _ := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	page, err := syscall.Mmap(file, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic(err)
	}
	return (*atomic.Int64)(unsafe.Pointer(&page[0]))
}()
