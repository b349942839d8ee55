package engine

import (
	"sync"
	"sync/atomic"
)

// When the cluster gives this node up, the Replicator fails the commands that were proposed until
// then. It applies later ones when the node has joined again, and the node may have inherited its
// own sessions by then. A command that was made from the earlier sessions must not be among the
// later ones: it would change the replicated state, and not the sessions that exist now. So each
// session belongs to one membership of the node, and nothing is proposed for it after that.

// memberships counts how often the cluster has given this node up.
type memberships struct {
	// proposing is read-locked from the check of a membership until the Replicator has the command.
	// It is locked before sessions.
	proposing sync.RWMutex
	present   atomic.Uint64
}

// end ends the present membership, after the proposals that have already checked it.
func (m *memberships) end() {
	m.proposing.Lock()
	defer m.proposing.Unlock()
	m.present.Add(1)
}

// isOutdated reports whether the cluster has given this node up since it created or inherited the
// session.
func (s *session) isOutdated() bool {
	n := s.b.cluster
	return n != nil && s.membership.Load() != n.term()
}

// proposeAsMember proposes a command that must not wait until this node has joined again. If the
// node is not a member, proposeAsMember calls done at once with an error.
func (n *member) proposeAsMember(cmd []byte, stable bool, done func(any, error)) {
	propose, isMember := n.c.ProposeAsync, false
	if stable {
		propose = n.c.ProposeStable
	}
	n.withinTerm(func() {
		if isMember = n.up.Load(); isMember {
			propose(cmd, done)
		}
	})
	if !isMember {
		done(nil, errLost)
	}
}
