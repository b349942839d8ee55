package engine

import (
	"context"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/broker/takeover"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/internal/store/spool"
	"github.com/shoalmq/shoal/packets"
)

// This file has the steps that change or read a session for a store that all nodes share.

// WriteWhole replaces the contents of the session's Space, except for the entries that are only
// there. For sameThrough, see spool.Replace. The caller holds s.mu.
func (s *Session) WriteWhole(sameThrough uint64) {
	space := sessionkv.Space(s.clientID)
	w := s.b.cluster.sharedWriter
	ops := slices.Concat([]kv.Op{s.MetaOp()}, s.backlogOps(), s.wholeOpsWith(s.SharedEntryOp))
	for _, seq := range s.paging.sweepSet().EndedInRange(&s.queue) {
		ops = append(ops, sessionkv.EndOps(s.clientID, &core.Entry{Seq: seq})...)
	}
	if s.b.pager == nil { // the store cannot delete a range
		sameThrough = 0
	}
	commits := spool.Replace(space, s.queue.Paged(), sameThrough, ops)
	for _, part := range commits[:len(commits)-1] {
		w.Write(space, s.fence, nil, part...)
	}
	w.Write(space, s.fence, s.dedupRecords(), commits[len(commits)-1]...)
}

// WriteRestored stores that the failover of the session is complete. For rewrite, see PhaseData.
// The caller holds s.mu.
func (s *Session) WriteRestored(rewrite bool) {
	s.queue.Entries(func(e *core.Entry) { rewrite = rewrite || e.PossiblyDelivered })
	if rewrite {
		// This also stores, for the next successor, which messages are possibly delivered, and what
		// the deduplication records added. The next successor must not find a later time of
		// disconnection without that.
		s.WriteWhole(s.queue.Last())
		return
	}
	// The last owner node may have failed before it could propose the deduplication records.
	space := sessionkv.Space(s.clientID)
	s.b.cluster.sharedWriter.Write(space, s.fence, s.dedupRecords(), s.MetaOp())
}

// WriteIfNew writes a persistent session that the store does not have yet, and reports whether it
// did so. epoch is that of the client's claim.
func (s *Session) WriteIfNew(epoch uint64, expiry uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.durable || !s.phase.Lives() {
		return false
	}
	s.epoch, s.expiry = epoch, expiry
	s.TakeFence()
	s.setDurable(true)
	s.b.journal.Replace(s)
	return true
}

// TakeFence sets the Fence of the session from the replicated state. The caller holds s.mu.
func (s *Session) TakeFence() {
	s.fence = sessionkv.FenceOf(s.b.cluster.State().Placement(s.clientID))
}

// BeginNumbers makes the numbers of a new session's entries greater than those of the client's last
// session here. The replicated log may learn of the end of that session late, or never if this node
// fails. Its deduplication records would then count for new entries with the same numbers; see
// fsm.Session.Recorded.
func (s *Session) BeginNumbers() {
	cl := s.b.cluster
	s.queue.BeginAfter(cl.lastNumber.Load())
	if in := cl.State().Stored(cl.Name(), s.clientID); in != nil {
		s.queue.BeginAfter(in.Stored.Recorded) // the last session may have been only in the store
	}
}

// fetchedStored reads the end of a session that has come from a node with which this one shares a
// store. The caller holds s.mu.
func (s *Session) fetchedStored(rest *codec.Reader) {
	s.lastTransferred = s.queue.Last() // the shared store has all of them
	stored := s.lastTransferred
	if rest.More() && rest.Bool() { // the last owner node could not write to the store
		stored = 0
	}
	s.queue.Hold(true, stored)
}

// BeginMove makes new messages wait until the shared store has the session from this node. It
// reports whether this node has already collected messages for the session.
func (s *Session) BeginMove() (collected bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ensureExtras().move = new(takeover.Arrival)
	return s.queue.Last() > s.lastTransferred
}

// takeMove returns the move of BeginMove, or nil, and forgets it. The caller holds s.mu.
func (s *Session) takeMove() *takeover.Arrival {
	m := s.readExtras().move
	if m != nil {
		s.extras.move = nil
		s.releaseExtras()
	}
	return m
}

// MoveIn writes a session to the shared store whose owner node is now this node. placed is its
// present Placement, and epoch that of the move.
func (s *Session) MoveIn(placed *fsm.Placement, epoch uint64) {
	s.mu.Lock()
	m := s.takeMove()
	if m == nil || placed == nil || placed.MovedEpoch != epoch || !s.enter(phase.Owned) {
		s.mu.Unlock()
		for _, a := range m.Waits() {
			a.Finish(packets.ServerUnavailable)
		}
		return
	}
	s.epoch = epoch
	s.servedEpoch = epoch
	s.fence = sessionkv.FenceOf(placed)
	s.durable = true
	if paged := s.queue.Paged(); paged != nil {
		// None of them is reroutable: what the last owner has not acknowledged is not rerouted
		// here.
		s.pagingState().backlog.LastPaged = paged.Through
	}
	s.WriteWhole(s.lastTransferred) // both nodes have numbered the later entries
	s.beginPaging()
	if s.conn == nil && s.expiresAt == 0 {
		s.awaitConnect() // it may have timed out
	}
	s.mu.Unlock()
	for _, a := range m.Waits() {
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
func (s *Session) EndMove(code packets.ReasonCode) {
	s.mu.Lock()
	m := s.takeMove()
	s.mu.Unlock()
	for _, a := range m.Waits() {
		a.Finish(code)
	}
}

// DedupRecordFor returns the deduplication record for an entry, nil if it needs none. The caller
// holds s.mu.
func (s *Session) DedupRecordFor(e *core.Entry) []byte {
	return fsm.RecordDelivered(s.clientID, s.fence.Epoch, s.fence.Step, e)
}

// dedupRecords returns the deduplication records for all entries that are in the store. The caller
// holds s.mu.
func (s *Session) dedupRecords() (records []byte) {
	s.queue.EachStored(func(e *core.Entry) {
		if s.stores(e) {
			records = append(records, s.DedupRecordFor(e)...)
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
func (s *Session) HasUnrecorded() (has bool) {
	cl := s.b.cluster
	recorded := uint64(0)
	if in := cl.State().Stored(cl.Name(), s.clientID); in != nil {
		recorded = in.Stored.Recorded
	}
	to := dedup.Recipient{Kind: dedup.Session, Name: s.clientID}
	s.mu.Lock()
	defer s.mu.Unlock()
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
func (s *Session) DedupRecordForRelease(packetID uint16) []byte {
	return fsm.RecordReleased(s.clientID, packetID, s.b.cluster.Clock().Next())
}

// recordLastNumber records the numbers that a session has used. The caller holds s.mu.
func (s *Session) recordLastNumber() {
	for cl := s.b.cluster; cl != nil; {
		last := cl.lastNumber.Load()
		if last >= s.queue.Last() || cl.lastNumber.CompareAndSwap(last, s.queue.Last()) {
			return
		}
	}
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
		case s.phase == phase.Restoring:
			s.ensureExtras().Rewrite = true // it is written when the failover ends
			count++
		case s.durable && (s.phase == phase.Owned || s.phase == phase.Transferring), s.isEnding():
			s.WriteWhole(s.queue.Last())
			count++
		}
		s.mu.Unlock()
	}
	return count, nil
}
