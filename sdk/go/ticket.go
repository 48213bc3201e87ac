package quorate

// The ticket file, in the format of the Rust client and the CLI.
//
// Two files beside it carry locks, which the kernel releases however a process dies. The owner holds FILE.lock exclusively.
// It holds FILE.busy shared, through a descriptor that its children inherit, so that lock is free only when all have exited.
// Both also protect FILE.job, the ticket of the jobs' session.

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

// A ticket is what resumes a session. The zero value stands for none.
type ticket struct {
	session  int64
	password [passwordBytes]byte
}

var ticketPattern = regexp.MustCompile(`^(?:fcntl:)?([[:xdigit:]]{1,16})-[[:xdigit:]]{1,16}-([[:xdigit:]]{32})$`)

func parseTicket(text string) (t ticket) {
	if match := ticketPattern.FindStringSubmatch(strings.TrimSpace(text)); match != nil {
		session, _ := strconv.ParseUint(match[1], 16, 64)
		t.session = int64(session)
		_, _ = hex.Decode(t.password[:], []byte(match[2]))
	}
	return t
}

// encode omits the last zxid, which a client that only closes the session does not need.
func (t ticket) encode() string { return fmt.Sprintf("%x-0-%x\n", uint64(t.session), t.password) }

const jobTicketSuffix = ".job"

var errLocked = errors.New("locked")

// The methods of a nil ticketFile do nothing.
type ticketFile struct {
	path string

	mutex sync.Mutex
	// unlock is nil after the release.
	unlock func()
	// saved has the tickets by the suffix of their file.
	saved map[string]ticket
}

// claimTicketFile takes the file, and returns the tickets of a previous owner if all of its processes have exited.
func claimTicketFile(path string) (_ *ticketFile, orphans []ticket, _ error) {
	_, missingLock := os.Stat(path + ".lock")
	unlockOwner, err := lockOwner(path + ".lock")
	if err == errLocked {
		return nil, nil, fmt.Errorf("%w: %s belongs to a process that is still running: give each process its own ticket file", ErrTicketInUse, path)
	} else if err != nil {
		return nil, nil, fmt.Errorf("cannot lock the ticket file %s: %w", path, err)
	}
	unlockBusy, wasFree, err := lockBusy(path + ".busy")
	if err != nil {
		unlockOwner()
		return nil, nil, fmt.Errorf("cannot lock the ticket file %s: %w", path, err)
	}
	for _, file := range []string{path, path + jobTicketSuffix} {
		text, err := os.ReadFile(file)
		switch orphan := parseTicket(string(text)); {
		case errors.Is(err, fs.ErrNotExist):
		case orphan.session == 0:
			slog.Warn("the ticket file has no valid ticket, so any previous session has to expire", "path", file)
		case missingLock != nil:
			slog.Warn("the ticket file had no .lock file, so it may be a copy or link whose owner is running, and its session has to expire", "path", file)
			// The next owner will find a .lock file, and this one may never replace the ticket.
			_ = os.Remove(file)
		case !wasFree:
			slog.Warn("a child of the ticket file's previous owner is still running, so its session has to expire", "path", file)
		default:
			orphans = append(orphans, orphan)
		}
	}
	return &ticketFile{path: path, unlock: func() { unlockBusy(); unlockOwner() }, saved: map[string]ticket{}}, orphans, nil
}

// save only logs a failure after the first ticket. That is safe, because the file then names a session that has ended.
func (f *ticketFile) save(suffix string, t ticket) error {
	if f == nil {
		return nil
	}
	f.mutex.Lock()
	defer f.mutex.Unlock()
	if f.unlock == nil || f.saved[suffix] == t {
		return nil
	}
	err := replaceFile(f.path+suffix, t.encode())
	switch {
	case err == nil:
		f.saved[suffix] = t
	case len(f.saved) == 0:
		return fmt.Errorf("cannot write the ticket file: %w", err)
	default:
		slog.Warn("cannot update the ticket file: if this process dies, its session has to expire", "error", err)
	}
	return nil
}

// release leaves the ticket, because the request that closes its session may fail.
func (f *ticketFile) release() {
	if f == nil {
		return
	}
	f.mutex.Lock()
	defer f.mutex.Unlock()
	f.unlock()
	f.unlock = nil
}

func replaceFile(path, text string) error {
	unfinished := path + ".new"
	// It exists only after a crash, and may have other permissions.
	_ = os.Remove(unfinished)
	file, err := os.OpenFile(unfinished, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	return os.Rename(unfinished, path)
}
