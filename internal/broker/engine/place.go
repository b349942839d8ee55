package engine

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Place is a session's place in the cluster: which claim it serves, how it has come to this node,
// and whether it is about to leave. Its methods are the steps of a takeover, of a failover and of a
// write to a shared store. Only the files place*.go touch its fields, which s.mu guards.
//
// A session on a single broker has a nil Place. The methods that all sessions call work with that.
type Place struct {
	s *Session
	// term is the term of this node in which it got the session; see IsOutdated.
	term atomic.Uint64
	// failovers is set before other goroutines know the session; see node/failover.go.
	failovers reroute.History
	unread    *UnreadSession // nil unless the queue is only in the store of the cluster
	fence     kv.Fence       // guards this node's writes to a store that all nodes share
	epoch     uint64         // of the last claim of the ClientID
	// servedEpoch is the epoch of the last claim for which this node served the session. It is 0 if
	// the node has restored the session and no client has resumed it since.
	servedEpoch uint64
	// lastTransferred is the number of the last entry that came with the session from its previous
	// owner node, and that all nodes know.
	lastTransferred uint64
}

// transit is the part of a Place that is needed only around a move or a failover. It is kept among
// the sessionExtras.
type transit struct {
	PhaseData
	offered *offer        // nil if no other node has asked for the session
	move    *arrival      // nil unless it brings the session here
	seen    *reroute.Seen // nil unless copies may arrive that were on their way to a failed node
	copies  *groupCopies  // nil unless copies of the messages of groups may arrive
}

// PhaseData is what a session has only during its present phase. enter deletes it, so the next
// phase cannot find anything of it.
type PhaseData struct {
	// PhaseTransferring: the time at which the session entered the phase.
	Since time.Time

	// PhaseFetching and PhaseRestoring: the messages that have arrived so far.
	Collected []Collected
	// PhaseRestoring: the messages that were on their way to the failed node.
	Early []Collected
	// PhaseRestoring: the shared store gets the whole session when the failover ends; see
	// WriteRestored.
	Rewrite bool
	// PhaseCommitting: which messages the session has had at its previous owner node.
	History *dedup.History
}

// placedSession lets a session and its Place share one allocation.
type placedSession struct {
	session Session
	place   Place
}

// blankSession returns a session of which nothing is set, except for its Place in a cluster.
func (b *Broker) blankSession() *Session {
	if b.cluster == nil {
		return &Session{b: b}
	}
	both := &placedSession{session: Session{b: b}}
	both.session.place, both.place.s = &both.place, &both.session
	both.place.SetTerm(b.cluster.Term())
	return &both.session
}

// Place returns nil on a single broker.
func (s *Session) Place() *Place { return s.place }

// noPlace is never changed.
var noPlace Place

// read returns the fields for reading, which are all zero on a single broker.
func (p *Place) read() *Place {
	if p == nil {
		return &noPlace
	}
	return p
}

// transit returns the transit for reading, or for clearing a field that is set.
func (p *Place) transit() *transit {
	if p == nil {
		return &noSessionExtras.transit
	}
	return &p.s.readExtras().transit
}

func (p *Place) ensureTransit() *transit { return &p.s.ensureExtras().transit }

// beginPhase deletes the data of the last phase. The caller holds s.mu.
func (p *Place) beginPhase(next Phase) {
	if t := p.transit(); t != &noSessionExtras.transit {
		t.PhaseData = PhaseData{}
	}
	if next == PhaseTransferring {
		p.ensureTransit().Since = time.Now()
	}
}

// holdsClaim reports whether this node may still attach the connection that has made a claim.
func (p *Place) holdsClaim(epoch uint64) bool {
	return p == nil || p.s.b.cluster.State().Holds(p.s.b.cluster.Name(), p.s.clientID, epoch)
}

// serve records that this node serves the session for a claim, if there is one. The caller holds
// s.mu.
func (p *Place) serve(epoch uint64) {
	if p != nil {
		p.epoch, p.servedEpoch = epoch, epoch
	}
}

// delayAck makes the acknowledgement of a message wait while the session is not stored by this
// node yet. The caller holds s.mu.
func (p *Place) delayAck(r *Routed) {
	if m := p.transit().move; m != nil && r.durability != ack.DurabilityMemory {
		r.Pending().Add()
		m.waits = append(m.waits, r.Pending())
	}
	if p.unread != nil {
		p.unread.await(r)
	}
}

// isIdle is the part of Session.isIdle for the cluster.
func (p *Place) isIdle() bool {
	return p.transit().move == nil && p.transit().copies == nil && !p.IsOutdated()
}

// forgetOffer is called when the move can no longer commit. The caller holds s.mu.
func (p *Place) forgetOffer() {
	if p.wasOffered() {
		p.transit().offered = nil
	}
}

// code writes or reads the Place, for the record of a hibernating session.
func (p *Place) code(c *codec.Coder) {
	if p == nil {
		return
	}
	if c.Reader != nil {
		*p = Place{s: p.s}
	}
	term := p.term.Load()
	codec.Numbers(c, &term, &p.lastTransferred, &p.epoch, &p.servedEpoch)
	codec.Numbers(c, &p.fence.Epoch, &p.fence.Step)
	p.term.Store(term)
	p.failovers.Code(c)
	if codec.Pointer(c, &p.unread) {
		c.Flags(&p.unread.nothingRerouted)
	}
}

// failoverIndexes returns reroute.History.All.
func (p *Place) failoverIndexes() []uint64 { return p.read().failovers.All() }

// transferredThrough is LastTransferred for a caller that holds s.mu.
func (p *Place) transferredThrough() uint64 { return p.read().lastTransferred }

// Epoch returns the epoch of the client's last claim. The caller holds the session's lock.
func (p *Place) Epoch() uint64 { return p.epoch }

// FailoverIndex returns the log index of the failover that brought the session here, or 0.
func (p *Place) FailoverIndex() uint64 { return p.failovers.Last() }

// LastTransferred returns the number of the last entry from the previous owner node.
func (p *Place) LastTransferred() uint64 {
	p.s.lock()
	defer p.s.unlock()
	return p.lastTransferred
}

// Fence returns the Fence for writes to a shared store. The caller holds the session's lock.
func (p *Place) Fence() kv.Fence { return p.fence }

// IsOutdated reports whether the cluster has evicted this node since it created or restored the
// session.
func (p *Place) IsOutdated() bool { return p != nil && p.term.Load() != p.s.b.cluster.Term() }

// isMoving reports whether the session is being moved, from this node or to it. Such a session
// gets no messages of its shared groups: the old node has already sent its queue, and if the move
// fails, the new node cannot return what it got. The caller holds s.mu.
func (s *Session) isMoving() bool {
	return s.phase.Arrives() ||
		(s.phase == PhaseTransferring && s.b.cluster.MoveMayCommit(s.place.transit().Since))
}

// isOffered reports whether the session has been offered to another node, and that move may still
// commit. The caller holds s.mu.
func (p *Place) isOffered() bool {
	offered := p.transit().offered
	return offered != nil && p.s.conn == nil && p.s.b.cluster.MoveMayCommit(offered.at)
}

// wasOffered is isOffered for a move that may also have failed. The caller holds s.mu.
func (p *Place) wasOffered() bool { return p.transit().offered != nil }

// holdsUpMove reports whether another node waits until the session is quiescent. No redelivery may
// start then: messages that no other member takes come back, so some would always be on their way.
// The caller holds s.mu.
func (p *Place) holdsUpMove() bool {
	return p.transit().offered != nil && p.s.isAwaited() && !p.s.isQuiescent()
}

// clientHasReturned reports whether the client has sent a CONNECT since its session ended. It is
// called only in a cluster.
func (p *Place) clientHasReturned() bool {
	s := p.s
	s.lock()
	epoch := p.epoch
	s.unlock()
	return s.b.cluster.IsSuperseded(s.clientID, epoch)
}

// replicatedWill returns the will of a session that has failed over, or nil. Such a will belongs to
// the node, not to the session.
func (p *Place) replicatedWill() *Will {
	if p == nil {
		return nil
	}
	s := p.s
	placed := s.b.cluster.State().Placement(s.clientID)
	if placed == nil || placed.Will == nil || placed.Successor == "" {
		return nil
	}
	w, _ := s.b.RestoreWill(s.clientID, placed.Epoch, placed.Will, 0) // nil if it is damaged
	return w
}

// recordLastNumber records the numbers that an ending session has used. The caller holds s.mu.
func (p *Place) recordLastNumber() {
	if p != nil {
		syncx.StoreMax(&p.s.b.cluster.lastNumber, p.s.queue.Last())
	}
}

// proposeEnd tells the cluster that a session has ended; see SessionEnded.
func (p *Place) proposeEnd() {
	cl := p.s.b.cluster
	cl.WithinTerm(func() {
		if !p.IsOutdated() {
			cl.SessionEnded(p.s.clientID, p.servedEpoch)
		}
	})
}

// SessionEnded tells the cluster that a session has ended. held is the epoch of the last claim
// for which this node served it, 0 if there was none. A node that has claimed the client since
// keeps its claim.
func (cl *Cluster) SessionEnded(id string, held uint64) {
	sessionEnd{cl, id, held, cl.Term(), cl.State().Placement(id)}.propose()
}

// sessionEnd has the command that ends a session, and what was true when the session ended.
type sessionEnd struct {
	cl        *Cluster
	clientID  string
	held      uint64
	term      uint64
	placement *fsm.Placement // may be nil
}

// propose proposes the command. If the Replicator refuses it, the replicated log still has the
// session. So propose tries again, for as long as the command cannot end a later session.
func (e sessionEnd) propose() {
	cl := e.cl
	cl.Replicator().ProposeAsync(fsm.ReleaseCommand(e.clientID, e.held), func(_ any, err error) {
		if err == nil || errors.Is(err, errs.ErrResultUnknown) || cl.IsLeaving() {
			return
		}
		cl.Spawn(func() {
			if !cl.Sleep(StoreRetryInterval) {
				return
			}
			cl.WithinTerm(func() {
				if e.isDue() {
					e.propose()
				}
			})
		})
	})
}

// isDue reports whether the command would have an effect, and the ClientID was neither claimed nor
// failed over since the session ended. It is called inside WithinTerm.
func (e sessionEnd) isDue() bool {
	placed := e.cl.State().Placement(e.clientID)
	return e.term == e.cl.Term() && e.placement != nil &&
		placed.IsReleasedBy(e.cl.Name(), e.held) && placed.Epoch == e.placement.Epoch &&
		placed.FailoverIndex == e.placement.FailoverIndex && placed.Node == e.placement.Node
}
