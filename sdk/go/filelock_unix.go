//go:build linux || darwin || freebsd || netbsd || openbsd

package quorate

// The locks beside a ticket file. They use bare descriptors, because the garbage collector would close an os.File.

import (
	"os"
	"runtime"
	"syscall"
)

// setOpenFileLock is Linux's F_OFD_SETLK. Unlike F_SETLK, its lock survives when the process closes another descriptor of the file.
const setOpenFileLock = 37

// lockOwner takes an exclusive lock, or returns errLocked.
func lockOwner(path string) (unlock func(), err error) {
	descriptor, err := openLockFile(path, syscall.O_CLOEXEC)
	if err != nil {
		return nil, err
	}
	unlock = func() { _ = syscall.Close(descriptor) }
	err = syscall.Flock(descriptor, syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil && runtime.GOOS == "linux" {
		// Java can only use fcntl, and on Linux the two kinds do not exclude each other.
		err = syscall.FcntlFlock(uintptr(descriptor), setOpenFileLock, &syscall.Flock_t{Type: syscall.F_WRLCK})
	}
	if err == nil {
		return unlock, nil
	}
	if unlock(); err == syscall.EWOULDBLOCK || err == syscall.EACCES {
		err = errLocked
	}
	return nil, err
}

// lockBusy takes a shared lock that children inherit. wasFree is true if no other process had one.
func lockBusy(path string) (unlock func(), wasFree bool, err error) {
	descriptor, err := openLockFile(path, 0)
	if err != nil {
		return nil, false, err
	}
	unlock = func() { _ = syscall.Close(descriptor) }
	wasFree = syscall.Flock(descriptor, syscall.LOCK_EX|syscall.LOCK_NB) == nil
	if err = syscall.Flock(descriptor, syscall.LOCK_SH|syscall.LOCK_NB); err != nil {
		unlock()
		return nil, false, err
	}
	return unlock, wasFree, nil
}

func openLockFile(path string, flags int) (int, error) {
	descriptor, err := syscall.Open(path, syscall.O_RDWR|syscall.O_CREAT|flags, 0o600)
	if err != nil {
		return 0, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return descriptor, nil
}
