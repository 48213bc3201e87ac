// Package endedtests counts the tests whose servers quoratetest has stopped. Work that such a test leaves behind has no
// successor, so it must not end the later tests.
package endedtests

import "sync/atomic"

// Count is 0 outside tests.
var Count atomic.Int64
