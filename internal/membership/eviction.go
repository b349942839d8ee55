package membership

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/packets"
)

// When the cluster gives this node up, the Replicator fails the commands that were proposed until
// then. It applies later ones when the node has joined again, and the node may have inherited its
// own sessions by then. A command that was made from the earlier sessions must not be among the
// later ones: it would change the replicated state, and not the sessions that exist now. So each
// session belongs to one membership of the node, and nothing is proposed for it after that.

// terms counts how often the cluster has given this node up.
type terms struct {
	// proposing is read-locked from the check of a membership until the Replicator has the command.
	// It is locked before sessions.
	proposing sync.RWMutex
	present   atomic.Uint64
}

// end ends the present membership, after the proposals that have already checked it.
func (m *terms) end() {
	m.proposing.Lock()
	defer m.proposing.Unlock()
	m.present.Add(1)
}

// ProposeAsMember proposes a command that must not wait until this node has joined again. If the
// node is not a member, ProposeAsMember calls done at once with an error.
func (n *Member) ProposeAsMember(cmd []byte, stable bool, done func(any, error)) {
	propose, isMember := n.replicator.ProposeAsync, false
	if stable {
		propose = n.replicator.ProposeStable
	}
	n.WithinTerm(func() {
		if isMember = n.up.Load(); isMember {
			propose(cmd, done)
		}
	})
	if !isMember {
		done(nil, ErrEvicted)
	}
}

// Joined records that this node has become a member at a log index. It serves clients only after
// RoutesAnnounced.
func (n *Member) Joined(index uint64) {
	n.joinedAt.Store(index)
	n.announced.Store(false)
	n.up.Store(true)
}

// IsUp reports whether this node is a member of the cluster.
func (n *Member) IsUp() bool { return n.up.Load() }

// HasJoined reports whether this node is a member, and has applied all of the log entry with which
// it joined. taken is the last step that it has applied.
func (n *Member) HasJoined(taken uint64) bool { return n.up.Load() && taken >= n.joinedAt.Load() }

// JoinIndex returns the log index at which this node last joined the cluster.
func (n *Member) JoinIndex() uint64 { return n.joinedAt.Load() }

// ForgetJoinIndex makes all messages that this node has routed so far count as routed before it
// joined.
func (n *Member) ForgetJoinIndex() { n.joinedAt.Store(math.MaxUint64) }

// Evicted records that the cluster has removed this node, and ends its present term.
func (n *Member) Evicted() {
	n.up.Store(false)
	n.epoch.Add(1)
	n.terms.end()
	n.Notify()
}

// Term returns how often the cluster has evicted this node. Each session belongs to one term.
func (n *Member) Term() uint64 { return n.terms.present.Load() }

// WithinTerm calls propose, and keeps the present term from ending until it returns. propose must
// not block, nor call WithinTerm.
func (n *Member) WithinTerm(propose func()) {
	n.terms.proposing.RLock()
	defer n.terms.proposing.RUnlock()
	propose()
}

// WasEvictedSince reports whether the cluster has removed this node since step. Messages that
// another node sent before it knew of that get no answer. When the sender applies the removal, it
// sends every message without an answer to the heirs, in order. A refusal would break the order:
// the publisher would send the refused message again, behind those that went to the heirs.
func (n *Member) WasEvictedSince(step uint64) bool {
	return !n.up.Load() || step < n.joinedAt.Load() || !n.state.IsCurrent(n.self.Name, step)
}

// ErrNotJoined makes the other node repeat its request. This node has just started, and its copy of
// the replicated state may be old.
var ErrNotJoined = errors.New("shoal: this node is not up yet")

// ErrEvicted is the error for changes of sessions that other nodes have inherited, because the
// cluster has removed this node.
var ErrEvicted = fmt.Errorf("%w: the cluster has given this node up", errs.ErrNotReplicated)

// ErrSentBeforeEviction refuses messages that a node sent before the cluster removed it.
var ErrSentBeforeEviction = &errs.Error{
	ReasonCode: packets.ServerUnavailable,
	Reason:     "the node was given up by its cluster", Err: errs.ErrNotServing,
}

// AppliedIndex returns the log index of the last change of the members that this node has applied.
func (n *Member) AppliedIndex() uint64 { return n.appliedAt.Load() }

// BegunIndex is AppliedIndex, but includes a change that is being applied.
func (n *Member) BegunIndex() uint64 { return n.begunAt.Load() }

// BeginChange records that this node begins to apply a change of the members.
func (n *Member) BeginChange(index uint64) { n.begunAt.Store(index) }

// EndChange records that this node has applied a change of the members.
func (n *Member) EndChange(index uint64) {
	n.begunAt.Store(index)
	n.appliedAt.Store(index)
}
