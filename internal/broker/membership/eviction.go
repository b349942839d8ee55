package membership

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// When the cluster evicts this node, the Replicator fails the commands that were proposed until
// then. It applies later ones when the node has joined again, and the node may have restored its
// own sessions by then. A command that was made from the earlier sessions must not be among the
// later ones: it would change the replicated state, and not the sessions that exist now. So each
// session belongs to one term, the time from the node's joining to its eviction, and nothing is
// proposed for it after that.

// terms counts how often the cluster has evicted this node.
type terms struct {
	// proposing is read-locked from the check of the term until the Replicator has the command.
	// It is locked before sessions.
	proposing sync.RWMutex
	present   atomic.Uint64
}

// end ends the present term, after the proposals that have already checked it.
func (t *terms) end() {
	t.proposing.Lock()
	defer t.proposing.Unlock()
	t.present.Add(1)
}

// IsSyncing reports whether commands are stable unless they are proposed with a weaker durability.
func (m *Member) IsSyncing() bool {
	_, syncing := m.replicator.(Syncing)
	return syncing
}

// ProposeWith is Replicator.ProposeAsync with a durability. DurabilityDefault is that of the node.
func (m *Member) ProposeWith(d ack.Durability, cmd []byte, done func(any, error)) {
	switch syncing, isSyncing := m.replicator.(Syncing); {
	case d == ack.DurabilityFsync:
		m.replicator.ProposeStable(cmd, done)
	case d != ack.DurabilityDefault && isSyncing:
		syncing.ProposeUnsynced(cmd, done)
	default:
		m.replicator.ProposeAsync(cmd, done)
	}
}

// ProposeAsMember proposes a command that must not wait until this node has joined again. If the
// node is not a member, ProposeAsMember calls done at once with an error.
func (m *Member) ProposeAsMember(cmd []byte, d ack.Durability, done func(any, error)) {
	isMember := false
	m.WithinTerm(func() {
		isMember = m.up.Load()
		if isMember {
			m.ProposeWith(d, cmd, done)
		}
	})
	if !isMember {
		done(nil, ErrEvicted)
	}
}

// Joined records that this node has become a member at a log index. It serves clients only after
// RoutesAnnounced.
func (m *Member) Joined(index uint64) {
	m.joinedAt.Store(index)
	m.announced.Store(false)
	m.up.Store(true)
}

// IsUp reports whether this node is a member of the cluster.
func (m *Member) IsUp() bool { return m.up.Load() }

// HasJoined reports whether this node is a member, and has applied all of the log entry with which
// it joined. applied is the membership index that it has applied.
func (m *Member) HasJoined(applied uint64) bool {
	return m.up.Load() && applied >= m.joinedAt.Load()
}

// JoinIndex returns the log index at which this node last joined the cluster.
func (m *Member) JoinIndex() uint64 { return m.joinedAt.Load() }

// ForgetJoinIndex makes all messages that this node has routed so far count as routed before it
// joined.
func (m *Member) ForgetJoinIndex() { m.joinedAt.Store(math.MaxUint64) }

// Evicted records that the cluster has evicted this node, and ends its present term.
func (m *Member) Evicted() {
	m.up.Store(false)
	m.epoch.Add(1)
	m.terms.end()
	m.Notify()
}

// Term returns how often the cluster has evicted this node. Each session belongs to one term.
func (m *Member) Term() uint64 { return m.terms.present.Load() }

// WithinTerm calls propose, and keeps the present term from ending until it returns. propose must
// not block, nor call WithinTerm.
func (m *Member) WithinTerm(propose func()) {
	m.terms.proposing.RLock()
	defer m.terms.proposing.RUnlock()
	propose()
}

// WasEvictedSince reports whether the cluster has evicted this node since a membership index.
// Messages that another node sent before it knew of that get no answer. When the sender applies the
// eviction, it sends every message without an answer to the successors, in order. A refusal would
// break the order: the publisher would send the refused message again, after those that went to the
// successors.
func (m *Member) WasEvictedSince(index uint64) bool {
	return !m.up.Load() || index < m.joinedAt.Load() || !m.state.IsCurrent(m.self.Name, index)
}

// ErrNotJoined makes the other node repeat its request. This node has just started, and its copy of
// the replicated state may be old.
var ErrNotJoined = errors.New("shoal: this node is not up yet")

// ErrEvicted is the error for changes of sessions that other nodes now own, because the cluster has
// evicted this node.
var ErrEvicted = fmt.Errorf("%w: the cluster has given this node up", errs.ErrNotReplicated)

// ErrSentBeforeEviction refuses messages that a node sent before the cluster evicted it.
var ErrSentBeforeEviction = &errs.Error{
	ReasonCode: packets.ServerUnavailable,
	Reason:     "the node was evicted by its cluster", Err: errs.ErrNotServing,
}

// AppliedIndex returns the membership index that this node has applied: the log index of the last
// change of the members.
func (m *Member) AppliedIndex() uint64 { return m.appliedAt.Load() }

// BegunIndex is AppliedIndex, but includes a change that is being applied.
func (m *Member) BegunIndex() uint64 { return m.begunAt.Load() }

// BeginChange records that this node starts to apply a change of the members.
func (m *Member) BeginChange(index uint64) { m.begunAt.Store(index) }

// EndChange records that this node has applied a change of the members.
func (m *Member) EndChange(index uint64) {
	m.begunAt.Store(index)
	m.appliedAt.Store(index)
	m.Notify()
}
