//go:build !linux || 386

package quorate

import "net"

// bytesReceived is unavailable here, so only a complete response counts as progress.
func bytesReceived(net.Conn) uint64 { return 0 }
