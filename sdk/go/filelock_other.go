//go:build !(linux || darwin || freebsd || netbsd || openbsd)

package quorate

import (
	"errors"
	"fmt"
)

var errNoFileLocks = fmt.Errorf("%w: this platform has no flock: omit WithTicketFile", errors.ErrUnsupported)

func lockOwner(string) (unlock func(), err error) { return nil, errNoFileLocks }

func lockBusy(string) (unlock func(), wasFree bool, err error) { return nil, false, errNoFileLocks }
