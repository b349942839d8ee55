package engine

import (
	"context"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
)

// localStore stores the sessions of a broker without a cluster in its Storage. Package sessionkv
// describes the records.
type localStore struct {
	NoStoreSteps
	b   *Broker
	log *kv.Writer
	// lastSpace is the last result of space. The changes of a session come in runs.
	lastSpace atomic.Pointer[string]
}

var _ Store = (*localStore)(nil)

// space is sessionkv.Space, which seldom allocates.
func (ls *localStore) space(s *Session) string {
	last := ls.lastSpace.Load()
	if last == nil || (*last)[len(kv.SessionPrefix):] != s.clientID {
		last = new(sessionkv.Space(s.clientID))
		ls.lastSpace.Store(last)
	}
	return *last
}

func (ls *localStore) Meta(s *Session) {
	write := ls.log.Write
	if s.conn == nil && s.expiry != NeverExpires {
		// After a crash, the interval would otherwise count from the restart.
		write = ls.log.WriteNow
	}
	write(sessionkv.MetaOp(s.clientID, s.Meta()))
}

// StoreConnected returns when the store has a persistent session, and knows that its client is
// connected. After a crash, the session then expires no earlier than the CONNECT has asked, and its
// unsent messages are marked as duplicates [MQTT-3.3.1-1]. It also still belongs to its user. A
// session that never expires, has no such messages and keeps its creator need not wait.
//
// If the store fails, a member of a shared group does not get the QoS 2 messages until it works
// again: after a crash, the broker could otherwise redeliver them to another member.
func (ls *localStore) StoreConnected(ctx context.Context, s *Session, expiry uint32,
	by fsm.Creator,
) {
	fails := ls.log.Fails()
	isNew := expiry > 0 && s.storeIfNew(expiry, func() {})
	s.lock()
	unsent := s.queue.Paged() != nil
	s.queue.Entries(func(e *core.Entry) { unsent = unsent || e.State == core.Queued })
	creator, next := s.creator, s.creatorAfter(by)
	isAdopted := creator.get() != next
	waits := s.durable && (isNew || isAdopted || unsent || min(s.expiry, expiry) != NeverExpires)
	if waits && !fails && (!isNew || isAdopted) {
		// The session itself changes only when the CONNECT is accepted.
		since, interval := s.disconnectedAt, s.expiry
		s.disconnectedAt, s.expiry = 0, expiry
		s.creator.set(next)
		s.LogMeta()
		s.disconnectedAt, s.expiry = since, interval
		s.creator = creator
	}
	s.unlock()
	if !waits || (!fails && s.b.journal.flush(ctx, ack.DurabilityQuorum) == nil) {
		return
	}
	s.lock()
	defer s.unlock()
	if s.shares > 0 {
		s.queue.Hold(s.durable, 0)
	}
}

// AwaitForgotten returns when the store has forgotten a session that has ended. After a crash, the
// client could otherwise find it in place of its next one.
func (ls *localStore) AwaitForgotten(ctx context.Context) {
	// an error means that the store fails, or that the broker stops
	_ = ack.Await(ctx, func(a *ack.Pending) { ls.Await(a, ack.DurabilityQuorum) })
}

func (ls *localStore) BeginExchange(s *Session) bool {
	persistent := s.checkPersistent()
	if persistent {
		ls.log.BeginAtomic()
	}
	return persistent
}

func (ls *localStore) EndExchange() { ls.log.EndAtomic() }

// AwaitTaker does not wait at QoS 2: the message must leave the previous member in the same commit,
// since a crash would otherwise leave two copies; see Broker.redeliver. With shards, a crash could
// keep only the deletion of that commit, which is worse.
func (ls *localStore) AwaitTaker(r *Routed) {
	if r.packet.QoS < 2 || ls.b.isSingleOnShards() {
		ls.AwaitDespiteFailure(r.Pending(), r.durability)
	}
}

func (ls *localStore) KVWriter() *kv.Writer { return ls.log }

func (ls *localStore) Replace(s *Session) {
	if s.queue.Paged() != nil { // only the store has these entries, and it has all others too
		ls.Meta(s)
		return
	}
	ops := append([]kv.Op{s.queue.readSums().DeleteSpace(ls.space(s))}, s.wholeOps()...)
	if ls.b.StoresBroadcasts() {
		ops = append(ops, sessionkv.PositionOp(ls.space(s), s.LastBroadcast()))
	}
	ls.log.Write(ops...)
	ls.Meta(s)
}

func (ls *localStore) Forget(s *Session) {
	ls.log.Write(s.queue.readSums().DeleteSpace(ls.space(s)),
		kv.Op{Space: kv.SpaceSessions, Key: []byte(s.clientID)})
	s.queue.EachStored(func(e *core.Entry) {
		if e.SharesBody {
			e.SharesBody = false
			s.releaseBody(e)
		}
	})
	ls.b.bodies.Forget(ls.space(s))
}

func (ls *localStore) Subscribed(s *Session, sub *Subscription) {
	ls.log.Write(SubscriptionOp(s.clientID, sub))
}

func (ls *localStore) Unsubscribed(s *Session, filter string) {
	ls.log.Write(sessionkv.SubscriptionOp(s.clientID, filter, nil))
}

func (ls *localStore) Enqueued(s *Session, e *core.Entry) {
	var op kv.Op
	if s.b.pager == nil {
		op = sessionkv.EntryOp(s.clientID, e)
	} else {
		s.queue.noteStored(e)
		op = sessionkv.SpoolEntryOp(ls.space(s), e)
	}
	if e.Broadcast && s.hasPosition { // a commit may begin between two calls of Write
		ls.log.Write(op, sessionkv.PositionOp(op.Space, s.LastBroadcast()))
		return
	}
	ls.log.Write(op)
}

func (ls *localStore) Positioned(s *Session) {
	ls.log.Write(sessionkv.PositionOp(ls.space(s), s.LastBroadcast()))
}

func (ls *localStore) Sent(s *Session, e *core.Entry) {
	if s.queue.readSums().Covers(e.Seq) {
		ls.log.Write(s.queue.readSums().Delete(ls.space(s)))
	}
	ls.log.Write(sessionkv.StateOpIn(ls.space(s), e))
}

func (ls *localStore) PubRecReceived(s *Session, e *core.Entry) {
	ls.log.Write(sessionkv.StateOpIn(ls.space(s), e))
}

func (ls *localStore) EntryEnded(s *Session, e *core.Entry) {
	ops := make([]kv.Op, 0, 3)
	if s.queue.readSums().Covers(e.Seq) {
		ops = append(ops, s.queue.readSums().Delete(ls.space(s)))
	}
	ls.log.Write(sessionkv.AppendEndOps(ops, ls.space(s), e)...)
}

func (ls *localStore) Received(s *Session, packetID uint16) {
	ls.log.Write(sessionkv.ReceivedOp(s.clientID, packetID, true))
}

func (ls *localStore) Completed(s *Session, packetID uint16) {
	ls.log.Write(sessionkv.ReceivedOp(s.clientID, packetID, false))
}

func (ls *localStore) Await(a *ack.Pending, d ack.Durability) {
	if d != ack.DurabilityMemory {
		ls.log.Await(a)
	}
}

func (ls *localStore) AwaitDespiteFailure(a *ack.Pending, d ack.Durability) {
	if d != ack.DurabilityMemory {
		ls.log.AwaitDespiteFailure(a)
	}
}

func (ls *localStore) Enqueue(a *ack.Pending, _ ack.Durability) { ls.log.Enqueue(a) }

func (ls *localStore) Throttle(ctx context.Context) { ls.log.Throttle(ctx) }

func (ls *localStore) Reserve(ctx context.Context, bytes int) error {
	return ls.log.Reserve(ctx, bytes)
}

func (ls *localStore) Unreserve(bytes int) { ls.log.Release(bytes) }

// AcksWhenStored handles a QoS 2 message that the client sends again after it could not be
// stored: the message is answered when the store works. The caller holds s.mu.
func (ls *localStore) AcksWhenStored(s *Session, slot AckSlot) bool {
	again := new(ackResult)
	slot.Pending = again
	s.queue.SetToken(slot.ID, again)
	a := ack.NewPending(func(code packets.ReasonCode) {
		s.lock()
		token, _ := s.queue.Pending(slot.ID)
		s.unlock()
		if token == any(again) && !code.IsError() {
			// otherwise the client has sent PUBREL, or the broker stops
			s.resolve(slot, code)
		}
	})
	ls.log.EnqueueDespiteFailure(a)
	return true
}

// StoreWill stores a will before its CONNECT is answered. While the store fails, the CONNECT does
// not wait: the will is stored when the store works again, or not at all if the journal is full.
func (ls *localStore) StoreWill(ctx context.Context, s *Session, w *Will, d ack.Durability) {
	if ls.log.Full() {
		return
	}
	b := s.b
	b.wills.mu.Lock()
	b.wills.last++
	number := b.wills.last
	b.wills.mu.Unlock()
	w.mu.Lock()
	w.stored = number
	b.wills.note(w)
	ls.log.Write(w.op(0))
	w.mu.Unlock()
	if !ls.log.Fails() {
		_ = b.journal.flush(ctx, d) // an error means that the store has begun to fail
	}
}

func (b *Broker) newLocalJournal(w *kv.Writer) *journal {
	return &journal{&localStore{b: b, log: w}}
}

// localPages is the PagedStore of a broker without a cluster.
type localPages struct {
	store kv.Storage
	log   *kv.Writer
}

func (localPages) Pages() bool { return true }

func (p localPages) AfterCommit(_ string, a *ack.Pending) { p.log.EnqueueDespiteFailure(a) }

func (p localPages) ReadPage(ctx context.Context, page sessionkv.Page,
) ([]core.Entry, uint64, error) {
	return sessionkv.ReadPage(ctx, p.store, page)
}

func (ls *localStore) PagedChanged(s *Session) {
	sum := s.queue.ensureSums()
	paged := s.queue.Paged()
	sum.HasWill = sum.HasWill && s.b.wills.anyUnfinished()
	// The store may still have reserved entries that the sums lack.
	if paged == nil || sum.HasWill || !s.durable || !s.phase.Lives() || s.queue.Reserved() > 0 {
		return
	}
	if ops := sum.Update(sessionkv.Space(s.clientID), paged); ops != nil {
		ls.log.Write(ops...)
	}
}
