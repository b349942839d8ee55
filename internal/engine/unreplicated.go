package engine

import (
	"errors"
	"slices"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// Those who wait for a group of changes get an error if the Replicator does not accept it. But a
// wait may also begin after the failure, for example when a message is still being routed. Such a
// wait must not succeed merely because no changes are left. It lasts until the changes are proposed
// again, or fails if the Replicator is closed.

// noticeClose makes all further waits fail if err says that the Replicator is closed.
func (r *replication) noticeClose(err error) {
	if !errors.Is(err, ErrClosed) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = err
}

// failed records that a group has failed, and returns the result for those who wait. The caller
// holds r.mu.
func (r *replication) failed(g *changeGroup) packets.ReasonCode {
	code := packets.ImplementationSpecificError
	if errors.Is(g.err, ErrClosed) {
		code = packets.ServerShuttingDown
	}
	for _, a := range r.waiters { // they wait for all changes so far, too
		a.fail(code)
	}
	// Nobody waits for a repetition that cannot succeed: one session that is too large, or lost,
	// would stop all others.
	g.owed = !errors.Is(g.err, ErrClosed) && !errors.Is(g.err, ErrCommandTooLarge) &&
		!errors.Is(g.err, errLost) &&
		slices.ContainsFunc(g.changed, func(s *session) bool { return !s.isOutdated() })
	if g.owed {
		r.dirty = append(r.dirty, g.changed...)
	}
	return code
}

// again proposes the whole sessions of a failed group once more, after a pause. If the cluster has
// removed this node, its sessions have ended by then. Only run calls it, and so proposes nothing
// before a group that is owed.
func (r *replication) again(g *changeGroup) {
	if errors.Is(g.err, ErrClosed) {
		return
	}
	r.n.log.Warn("the cluster did not accept changes of sessions; they are sent again",
		"sessions", len(g.changed), "error", g.err)
	repeat := func() {
		for _, s := range g.changed {
			s.visit(func() {
				if s.needsStoring() && r.n.life.Err() == nil {
					r.whole(s)
				}
			})
		}
	}
	if !g.owed {
		time.AfterFunc(replicationRetry, repeat)
		return
	}
	r.n.lull(replicationRetry)
	repeat()
}
