package engine

import (
	"errors"

	"github.com/shoalmq/shoal/internal/fsm"
)

// How a node tells the cluster that a session has ended.

// proposeEnd tells the cluster that a session has ended; see sessionEnded.
func (s *session) proposeEnd(held uint64) {
	n := s.b.cluster
	n.withinTerm(func() {
		if !s.isOutdated() {
			n.sessionEnded(s.clientID, held)
		}
	})
}

// sessionEnded tells the cluster that a session has ended. held is the epoch of the last claim
// for which this node served it, 0 if there was none. A node that has claimed the client since
// keeps its claim.
func (n *clusterState) sessionEnded(id string, held uint64) {
	sessionEnd{n, id, held, n.term(), n.state.Owner(id)}.propose()
}

// sessionEnd has the command that ends a session, and what was true when the session ended.
type sessionEnd struct {
	n          *clusterState
	clientID   string
	held       uint64
	membership uint64
	owner      *fsm.Owner // may be nil
}

// propose proposes the command. If the Replicator refuses it, the replicated log still has the
// session. So propose tries again, for as long as the command cannot end a later session.
func (e sessionEnd) propose() {
	n := e.n
	n.c.ProposeAsync(fsm.ReleaseCommand(e.clientID, e.held), func(_ any, err error) {
		if err == nil || errors.Is(err, ErrResultUnknown) || n.isLeaving() {
			return
		}
		n.spawn(func() {
			if !n.lull(replicationRetry) {
				return
			}
			n.withinTerm(func() {
				if e.isDue() {
					e.propose()
				}
			})
		})
	})
}

// isDue reports whether the command would have an effect, and the ClientID was neither claimed nor
// inherited since the session ended. The caller holds the membership.
func (e sessionEnd) isDue() bool {
	o := e.n.state.Owner(e.clientID)
	return e.membership == e.n.term() && e.owner != nil &&
		o.IsReleasedBy(e.n.name(), e.held) && o.Epoch == e.owner.Epoch &&
		o.Since == e.owner.Since && o.Node == e.owner.Node
}
