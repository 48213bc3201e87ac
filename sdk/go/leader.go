package quorate

// Reads who leads an election.

import (
	"context"
	"fmt"
	"strings"

	"github.com/go-zookeeper/zk"
)

// A Leader is the candidate that led an election when it was read.
type Leader struct {
	Identity string
	// Token is the term's fencing token, or 0 if the leader uses another library.
	Token int64
	_     struct{}
}

// Leader returns the current leader, or nil if there is none. It does not campaign, and tries for at most one session timeout.
// The result can be out of date immediately, so use it for display and routing, and lead only inside Run.
func (e *Election) Leader(ctx context.Context) (*Leader, error) {
	leader, err := query(ctx, e.target, e.target.readLeader)
	if err != nil && err != zk.ErrNoNode {
		return nil, fmt.Errorf("cannot read the leader of %s: %w", e.target.path, err)
	}
	return leader, nil
}

func (t *target) readLeader() (*Leader, error) {
	if _, err := t.session.conn.Sync(t.path); err != nil {
		return nil, err
	}
	v, err := t.look(&line{}, nil, true)
	if err != nil || len(v.queue) == 0 {
		return nil, err
	}
	if v.placeOf(v.record.holder()) >= 0 {
		return &Leader{Identity: field[string](v.record, "holderIdentity"), Token: v.record.token()}, nil
	}
	// A Quorate candidate leads only once it is recorded. With selector names, it may look like go-zookeeper's Lock.
	first := v.queue[0]
	if first.mark() != "" && (first.pattern != patternLock || first.key() >= 0) {
		return nil, nil
	}
	identity, _, err := t.session.conn.Get(t.path + "/" + first.name)
	if err != nil || strings.HasPrefix(first.mark(), digest(string(identity))) {
		return nil, err
	}
	return &Leader{Identity: string(identity)}, nil
}
