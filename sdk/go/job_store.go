package quorate

// Reads and writes a job's two znodes.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/internal/rules"
)

// A jobStore has the result of one read, which one commit can replace.
type jobStore struct {
	rules.Record
	job  *PeriodicJob
	conn *zk.Conn
	// history and latest are the record as it was read, in this library's encoding.
	history, latest []byte
	historyVersion  int32
	isMissing       bool
}

func (s *jobStore) historyPath() string { return s.job.path + "/periods" }

func (s *jobStore) read() error {
	if err := s.readHistory(); err != nil {
		return err
	}
	return s.readLatest()
}

func (s *jobStore) readHistory() error {
	data, stat, err := s.conn.Get(s.historyPath())
	if err == zk.ErrNoNode {
		return nil
	} else if err != nil {
		return err
	}
	if s.History = rules.ParseHistory(data); s.History == nil {
		return s.damaged(s.historyPath())
	}
	s.history, s.historyVersion = s.History.Encode(), stat.Version
	return nil
}

// readLatest rejects what it cannot read, because that may say that a period is done.
func (s *jobStore) readLatest() error {
	data, stat, err := s.conn.Get(s.job.path)
	if s.isMissing = err == zk.ErrNoNode; s.isMissing {
		return nil
	} else if err != nil {
		return err
	}
	var mark struct{ Recipe string }
	if len(data) > 0 && (json.Unmarshal(data, &mark) != nil || mark.Recipe == "") {
		return incompatible(s.job.path, "holds data that is not a job's record")
	} else if len(data) > 0 && mark.Recipe != rules.Recipe {
		return incompatible(s.job.path, "is used by the recipe "+mark.Recipe+", not "+rules.Recipe)
	}
	if s.Latest, err = rules.ParseLatest(data); err != nil {
		return s.damaged(s.job.path)
	}
	s.latest, s.Version = s.Latest.Encode(), stat.Version
	return nil
}

func (s *jobStore) damaged(path string) error {
	return fmt.Errorf("%w: the job record in %s is damaged, or from a newer release: upgrade this library, or choose another path", ErrIncompatiblePath, path)
}

// claim creates a missing job. It refuses the path of a plain lock, which would fail or hang on the job's children.
func (s *jobStore) claim() error {
	if s.isMissing {
		if err := s.job.lock.create(s.job.path, (&record{recipe: rules.Recipe}).encode(), false); err != zk.ErrNodeExists {
			return err
		}
	}
	names, _, err := s.conn.Children(s.job.path)
	if at := slices.IndexFunc(names, isContender); at >= 0 {
		return incompatible(s.job.path, "is used by a lock (its child "+names[at]+")")
	}
	return err
}

// commit stores any change in one transaction, after the conditions.
func (s *jobStore) commit(conditions ...any) error {
	history, latest := s.History.Encode(), s.Latest.Encode()
	var writeHistory any = &zk.SetDataRequest{Path: s.historyPath(), Data: history, Version: s.historyVersion}
	var writeLatest any = &zk.SetDataRequest{Path: s.job.path, Data: latest, Version: s.Version}
	if bytes.Equal(latest, s.latest) {
		if bytes.Equal(history, s.history) {
			return nil
		}
		writeLatest = &zk.CheckVersionRequest{Path: s.job.path, Version: s.Version}
	}
	if s.history == nil {
		acl, err := s.inheritedACL()
		if err != nil {
			return err
		}
		writeHistory = &zk.CreateRequest{Path: s.historyPath(), Data: history, Acl: acl}
	}
	_, err := s.conn.Multi(append(conditions, writeHistory, writeLatest)...)
	return err
}

// inheritedACL keeps a job protected that an operator has protected. Without the ADMIN permission its digests are masked,
// and this client's own login takes their place, unless the client may be writing without one.
func (s *jobStore) inheritedACL() ([]zk.ACL, error) {
	acl, _, err := s.conn.GetACL(s.job.path)
	if isTransient(err) {
		return nil, err
	}
	isMasked := func(it zk.ACL) bool { return it.Scheme == "digest" && strings.HasSuffix(it.ID, ":x") }
	needsNoLogin := func(it zk.ACL) bool { return (it.Scheme == "world" || it.Scheme == "ip") && it.Perms&zk.PermWrite != 0 }
	if err != nil || slices.ContainsFunc(acl, isMasked) && slices.ContainsFunc(acl, needsNoLogin) {
		return s.job.lock.acl, nil
	}
	for at, it := range acl {
		if isMasked(it) {
			acl[at] = zk.AuthACL(it.Perms)[0]
		}
	}
	return acl, nil
}

// isConflict returns true if a commit has failed because a znode has changed since the read.
func isConflict(err error) bool {
	return err == zk.ErrBadVersion || err == zk.ErrNodeExists || err == zk.ErrNoNode
}
