package engine

import (
	"context"
	"slices"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
)

// This file has the steps that change or read a session for a store that all nodes share.

// WriteWhole replaces the contents of the session's Space, except for the entries that are only
// there. For sameThrough, see sessionkv.ReplaceQueue. The caller holds s.mu.
func (p *Place) WriteWhole(sameThrough uint64) {
	s := p.s
	space := sessionkv.Space(s.clientID)
	w := s.b.cluster.sharedWriter
	ops := slices.Concat([]kv.Op{p.MetaOp()}, s.queue.backlogOps(), s.wholeOpsWith(s.SharedEntryOp))
	commits := s.queue.replaceCommits(sameThrough, ops)
	for _, part := range commits[:len(commits)-1] {
		w.Write(space, p.fence, nil, part...)
	}
	w.Write(space, p.fence, p.dedupRecords(), commits[len(commits)-1]...)
}

// WriteRestored stores that the failover of the session is complete. For rewrite, see PhaseData.
// The caller holds s.mu.
func (p *Place) WriteRestored(rewrite bool) {
	s := p.s
	s.queue.Entries(func(e *core.Entry) { rewrite = rewrite || e.PossiblyDelivered })
	if rewrite {
		// This also stores, for the next successor, which messages are possibly delivered, and what
		// the deduplication records added. The next successor must not find a later time of
		// disconnection without that.
		p.WriteWhole(s.queue.Last())
		return
	}
	// The last owner node may have failed before it could propose the deduplication records.
	space := sessionkv.Space(s.clientID)
	s.b.cluster.sharedWriter.Write(space, p.fence, p.dedupRecords(), p.MetaOp())
}

// WriteIfNew is storeIfNew for the epoch of the client's claim.
func (p *Place) WriteIfNew(epoch uint64, expiry uint32) bool {
	return p.s.storeIfNew(expiry, func() {
		p.epoch = epoch
		p.TakeFence()
	})
}

// TakeFence sets the Fence of the session from the replicated state. The caller holds s.mu.
func (p *Place) TakeFence() {
	p.fence = sessionkv.FenceOf(p.s.b.cluster.State().Placement(p.s.clientID))
}

// BeginNumbers makes the numbers of a new session's entries greater than those of the client's last
// session here. The replicated log may learn of the end of that session late, or never if this node
// fails. Its deduplication records would then count for new entries with the same numbers; see
// fsm.Session.Recorded.
func (p *Place) BeginNumbers() {
	s := p.s
	cl := s.b.cluster
	s.queue.BeginAfter(cl.lastNumber.Load())
	if in := cl.State().Stored(cl.Name(), s.clientID); in != nil {
		s.queue.BeginAfter(in.Stored.Recorded) // the last session may have been only in the store
	}
}

// fetchedStored reads the end of a session that has come from a node with which this one shares a
// store. The caller holds s.mu.
func (p *Place) fetchedStored(rest *codec.Reader) {
	p.lastTransferred = p.s.queue.Last() // the shared store has all of them
	stored := p.lastTransferred
	if rest.More() && rest.Bool() { // the last owner node could not write to the store
		stored = 0
	}
	p.s.queue.Hold(true, stored)
}

// arrival lasts from when a session has arrived until a shared store has it from this node. The
// acknowledgements of its new messages wait for that.
type arrival struct{ waits []*ack.Pending }

// BeginMove makes new messages wait until the shared store has the session from this node. It
// reports whether this node has already collected messages for the session.
func (p *Place) BeginMove() (collected bool) {
	p.s.lock()
	defer p.s.unlock()
	p.ensureTransit().move = new(arrival)
	return p.s.queue.Last() > p.lastTransferred
}

// takeMove ends the arrival, if there is one. The caller holds s.mu, and finishes one count of each
// of the waits.
func (p *Place) takeMove() (waits []*ack.Pending, found bool) {
	m := p.transit().move
	if m == nil {
		return nil, false
	}
	p.transit().move = nil
	p.s.releaseExtras()
	return m.waits, true
}

func finishEach(waits []*ack.Pending, code packets.ReasonCode) {
	for _, a := range waits {
		a.Finish(code)
	}
}

// MoveIn writes a session to the shared store whose owner node is now this node. placed is its
// present Placement, and epoch that of the move.
func (p *Place) MoveIn(placed *fsm.Placement, epoch uint64) {
	s := p.s
	s.lock()
	waits, isArriving := p.takeMove()
	if !isArriving || placed == nil || placed.MovedEpoch != epoch || !s.enter(PhaseOwned) {
		s.unlock()
		finishEach(waits, packets.ServerUnavailable)
		return
	}
	p.serve(epoch)
	p.fence = sessionkv.FenceOf(placed)
	s.durable = true
	s.queue.settleBacklog()         // what the last owner has not acknowledged is not rerouted here
	p.WriteWhole(p.lastTransferred) // both nodes have numbered the later entries
	if s.conn == nil && s.expiresAt == 0 {
		s.awaitConnect() // it may have timed out
	}
	s.unlock()
	for _, a := range waits {
		s.b.cluster.sharedWriter.Enqueue(a, kv.Wait{Spaces: []string{sessionkv.Space(s.clientID)}})
	}
}

// HoldGroupMessages makes QoS 2 messages wait until the store knows that the client is connected,
// if one of them belongs to a shared group. A new cluster would otherwise redeliver a message that
// the client has got [MQTT-4.8.2-5]. The caller holds s.mu.
func (s *Session) HoldGroupMessages() {
	if !s.durable {
		return
	}
	if paged := s.queue.Paged(); paged != nil && len(paged.Groups) > 0 {
		s.queue.Hold(true, 0)
	}
	s.queue.Entries(func(e *core.Entry) {
		if e.Share != "" && e.QoS == 2 && e.IsRedeliverable() {
			s.queue.Hold(true, 0)
		}
	})
}

// EndMove ends the move of a session that will not be stored by this node, with a result for the
// acknowledgements that wait.
func (p *Place) EndMove(code packets.ReasonCode) {
	p.s.lock()
	waits, _ := p.takeMove()
	p.s.unlock()
	finishEach(waits, code)
}

// DedupRecordFor returns the deduplication record for an entry, nil if it needs none. The caller
// holds s.mu.
func (p *Place) DedupRecordFor(e *core.Entry) []byte {
	return fsm.RecordDelivered(p.s.clientID, p.fence.Epoch, p.fence.Step, e)
}

// dedupRecords returns the deduplication records for all entries that are in the store. The caller
// holds s.mu.
func (p *Place) dedupRecords() (records []byte) {
	p.s.queue.EachStored(func(e *core.Entry) {
		if p.s.stores(e) {
			records = append(records, p.DedupRecordFor(e)...)
		}
	})
	return records
}

// HasUnrecorded reports whether the session has a message that its publisher may send again, and of
// which neither a deduplication record nor the dedup.History would tell the next owner node. Such a
// session must not move. There are two kinds of these messages:
//
//   - Messages of shared groups. If this node failed, the group would get the message twice. If
//     the next owner node failed, this node would still say that the group has it.
//   - Restored messages that count as committed only here; see fsm.State.TakeUnrecorded. The
//     next owner node would give the session a repetition as well.
func (p *Place) HasUnrecorded() (has bool) {
	s := p.s
	cl := s.b.cluster
	recorded := uint64(0)
	if in := cl.State().Stored(cl.Name(), s.clientID); in != nil {
		recorded = in.Stored.Recorded
	}
	to := dedup.Recipient{Kind: dedup.Session, Name: s.clientID}
	s.lock()
	defer s.unlock()
	s.queue.Entries(func(e *core.Entry) {
		if e.Share != "" {
			has = has || s.b.isKnownOnlyLocally(e)
		} else if e.Fresh && e.Seq > recorded {
			has = has || cl.State().Delivered.HasAgreed(e.Msg.Publisher, e.Msg.Origin, to)
		}
	})
	return has
}

// DedupRecordForRelease returns the deduplication record which says that the client may now use a
// packet identifier for another message. The caller holds s.mu.
func (p *Place) DedupRecordForRelease(packetID uint16) []byte {
	return fsm.RecordReleased(p.s.clientID, packetID, p.s.b.cluster.Clock().Next())
}

// RewriteSessions writes the sessions of this node to a shard that has lost them. The
// journal never has more than a part of them, whether the store works or not.
func (cl *Cluster) RewriteSessions(ctx context.Context, shard string) (count int, err error) {
	w := cl.sharedWriter

	for id := range cl.b.sessions.records.From("") {
		space := sessionkv.Space(id)
		if w.ShardOf(space) != shard {
			continue
		}
		if err := w.Lane(space).AwaitRoom(ctx); err != nil {
			return count, err
		}
		s := cl.b.sessions.Wake(id).lockLive()
		if s == nil {
			continue
		}
		switch {
		case s.phase == PhaseRestoring:
			s.place.ensureTransit().Rewrite = true // it is written when the failover ends
			count++
		case s.durable && (s.phase == PhaseOwned || s.phase == PhaseTransferring), s.isEnding():
			s.place.WriteWhole(s.queue.Last())
			count++
		}
		s.unlock()
	}
	return count, nil
}

// MetaOp returns the Op that stores Meta in a shared store. The caller holds s.mu.
func (p *Place) MetaOp() kv.Op { return sessionkv.SharedMetaOp(p.s.clientID, p.s.Meta(), p.epoch) }

// WriteBacklog stores which entries are not in memory. The caller holds s.mu.
func (p *Place) WriteBacklog() {
	s := p.s
	if !s.NeedsStoring() {
		return
	}
	if ops := s.queue.backlogOps(); ops != nil {
		s.b.cluster.sharedWriter.Write(sessionkv.Space(s.clientID), p.fence, nil, ops...)
	}
}

// RefusesInSequence reports whether the session refuses the routed message because the shared store
// fails, or has failed for an earlier message of its publish sequence. failed says that the store
// failed when the message arrived from another node. The caller holds s.mu.
func (p *Place) RefusesInSequence(batch *Batch, e *core.Entry, failed bool) bool {
	s := p.s
	cl := s.b.cluster
	id := batch.routed.sequence
	switch {
	case p.isOffered() &&
		!s.b.journalOf(s.clientID).KVWriter().Full():
		// While the store fails, the publisher gets an error nevertheless.
		return cl.failedSequences.HadAt(id, p.transit().offered.failed)
	case s.stores(e) && (failed || s.b.isStoreFailing(s.clientID)):
		cl.failedSequences.Add(id)
	case !cl.failedSequences.Has(id) || (!s.stores(e) && s.expiry == 0):
		return false
	}
	p.transit().offered.setFailed(cl.failedSequences.Now())
	return true
}
