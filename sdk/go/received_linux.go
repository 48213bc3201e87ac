//go:build !386

package quorate

import (
	"net"
	"syscall"
	"unsafe"
)

// bytesReceived returns the kernel's count for a TCP socket, or 0 if that is unavailable.
func bytesReceived(socket net.Conn) uint64 {
	system, isSystem := socket.(syscall.Conn)
	if !isSystem {
		return 0
	}
	raw, err := system.SyscallConn()
	if err != nil {
		return 0
	}
	// The start of tcp_info in linux/tcp.h, up to tcpi_bytes_received.
	var info struct {
		_        [128]byte
		received uint64
	}
	size := uint32(unsafe.Sizeof(info))
	_ = raw.Control(func(descriptor uintptr) {
		_, _, _ = syscall.Syscall6(syscall.SYS_GETSOCKOPT, descriptor, syscall.IPPROTO_TCP, syscall.TCP_INFO,
			uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
	})
	return info.received
}
