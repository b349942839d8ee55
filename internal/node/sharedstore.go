package node

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/node/replication"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
)

// sharedStore stores sessions in a store that all nodes share, through a kv.SharedWriter;
// package sessionkv describes the records. The replicated log also has, for each session,
// that it exists, its subscriptions, so that messages for its successor can be routed, and its
// deduplication records.
type sharedStore struct {
	engine.NoStoreSteps
	n        *clusterNode
	log      *kv.SharedWriter
	logStore *replication.Store
	spaces   []string // whose changes it waits for; nil for all
}

var _ engine.ShardedStore = (*sharedStore)(nil)

// Of implements engine.ShardedStore.
func (st *sharedStore) Of(spaces []string) engine.Store {
	some := *st
	some.spaces = spaces
	return &some
}

// write adds changes of a session's Space.
func (st *sharedStore) write(s *engine.Session, dedupRecord []byte, ops ...kv.Op) {
	st.log.Write(sessionkv.Space(s.ClientID()), s.Place().Fence(), dedupRecord, ops...)
}

func (st *sharedStore) Meta(s *engine.Session) { st.write(s, nil, s.Place().MetaOp()) }

func (st *sharedStore) Replace(s *engine.Session) {
	st.logStore.Replace(s)
	s.Place().WriteWhole(0) // the Space may have an earlier session
}

func (st *sharedStore) Forget(s *engine.Session) {
	st.write(s, nil, kv.Op{Space: sessionkv.Space(s.ClientID())})
	st.logStore.Forget(s)
}

func (st *sharedStore) Subscribed(s *engine.Session, sub *engine.Subscription) {
	st.logStore.Subscribed(s, sub)
	st.write(s, nil, engine.SubscriptionOp(s.ClientID(), sub))
}

func (st *sharedStore) Unsubscribed(s *engine.Session, filter string) {
	st.logStore.Unsubscribed(s, filter)
	st.write(s, nil, sessionkv.SubscriptionOp(s.ClientID(), filter, nil))
}

func (st *sharedStore) Enqueued(s *engine.Session, e *core.Entry) {
	st.write(s, s.Place().DedupRecordFor(e), s.SharedEntryOp(e))
}

func (st *sharedStore) Sent(s *engine.Session, e *core.Entry) {
	st.write(s, nil, sessionkv.StateOp(s.ClientID(), e))
}

func (st *sharedStore) PubRecReceived(s *engine.Session, e *core.Entry) {
	st.write(s, fsm.RecordOwner(), sessionkv.StateOp(s.ClientID(), e))
}

func (st *sharedStore) EntryEnded(s *engine.Session, e *core.Entry) {
	st.write(s, nil, sessionkv.EndOps(s.ClientID(), e)...)
}

func (st *sharedStore) Received(s *engine.Session, packetID uint16) {
	st.write(s, nil, sessionkv.ReceivedOp(s.ClientID(), packetID, true))
}

func (st *sharedStore) Completed(s *engine.Session, packetID uint16) {
	op := sessionkv.ReceivedOp(s.ClientID(), packetID, false)
	st.write(s, s.Place().DedupRecordForRelease(packetID), op)
}

func (st *sharedStore) Await(a *ack.Pending, d ack.Durability) {
	if d == ack.DurabilityMemory {
		return
	}
	st.awaitStore(a, d, false)
	st.logStore.Await(a, d)
}

// awaitStore makes a wait until the store has everything so far. Messages that arrive while their
// sessions are being restored are written when the failover ends, so the wait starts then.
func (st *sharedStore) awaitStore(a *ack.Pending, d ack.Durability, despiteFailure bool) {
	wait := kv.Wait{
		Spaces: st.spaces, DespiteFailure: despiteFailure, Sync: d == ack.DurabilityFsync,
	}
	if !st.logStore.Later(a, func() { st.log.Enqueue(a, wait) }) {
		st.log.Await(a, wait)
	}
}

func (st *sharedStore) AwaitDespiteFailure(a *ack.Pending, d ack.Durability) {
	if d == ack.DurabilityMemory {
		return
	}
	st.awaitStore(a, d, true)
	st.logStore.Await(a, d)
}

func (st *sharedStore) Enqueue(a *ack.Pending, d ack.Durability) {
	st.awaitStore(a, d, false)
	st.logStore.Enqueue(a, d)
}

func (st *sharedStore) Throttle(ctx context.Context) {
	st.logStore.Throttle(ctx)
	st.log.Throttle(ctx)
}

func (st *sharedStore) Reserve(ctx context.Context, bytes int) error {
	if err := st.logStore.Reserve(ctx, bytes); err != nil {
		return err
	}
	err := st.log.Reserve(ctx, bytes)
	if err != nil {
		st.logStore.Unreserve(bytes)
	}
	return err
}

func (st *sharedStore) Unreserve(bytes int) {
	st.logStore.Unreserve(bytes)
	st.log.Release(bytes)
}

func (st *sharedStore) KVWriter() *kv.Writer {
	if st.spaces == nil {
		return st.log.Worst()
	}
	return st.log.Lane(st.spaces[0]).Base()
}

// ReleasedAgain deletes the packet identifier. The store may still have it, if a failed node had
// released it without telling the cluster.
func (st *sharedStore) ReleasedAgain(s *engine.Session, packetID uint16) {
	st.Completed(s, packetID)
}

// StoreWill waits for the mirror writer, which writes the wills of all clients.
func (st *sharedStore) StoreWill(ctx context.Context, _ *engine.Session, _ *engine.Will,
	d ack.Durability,
) {
	if d != ack.DurabilityMemory {
		st.n.awaitWill(ctx)
	}
}

func (st *sharedStore) Created(s *engine.Session) { s.Place().BeginNumbers() }

func (st *sharedStore) Attached(s *engine.Session) { s.HoldGroupMessages() }

func (st *sharedStore) FirstShare(s *engine.Session) { s.Place().TakeFence() }

func (st *sharedStore) RefusesEntry(s *engine.Session, batch *engine.Batch, e *core.Entry) bool {
	v := &nodeBatchOf(batch).store
	failed := len(v.refusing) > 0 &&
		slices.Contains(v.refusing, st.log.Lane(sessionkv.Space(s.ClientID())).Base())
	refuses := s.Place().RefusesInSequence(batch, e, failed)
	if u := s.Place().Unread(); u != nil &&
		(failed || u.Refuses() || st.n.storeRefuses(s.ClientID())) {
		st.n.FailedSequences().Add(batch.Routed().Sequence())
		refuses = true
	}
	v.othersRefused = v.othersRefused || refuses && !failed
	return refuses
}

func (st *sharedStore) Drop(s *engine.Session) { st.logStore.Drop(s) }

func (st *sharedStore) Restored(s *engine.Session, rewrite bool) {
	s.Place().WriteRestored(rewrite)
}

func (st *sharedStore) PagedChanged(s *engine.Session) { s.Place().WriteBacklog() }

// storeRefuses reports whether the shard of a session has failed for so long that messages are
// refused.
func (n *clusterNode) storeRefuses(id string) bool {
	return n.SharedWriter() != nil && n.SharedWriter().Lane(sessionkv.Space(id)).Refuses()
}

func (st *sharedStore) HasSequences() bool { return true }

// StoreNew stores a new persistent session before its CONNECT is answered. If this node fails, the
// successor then finds the new session in the store, and nothing of an earlier one. The caller has
// the claim on the ClientID.
func (st *sharedStore) StoreNew(ctx context.Context, s *engine.Session, epoch uint64, expiry uint32,
	present bool,
) error {
	if expiry == 0 || (!s.Place().WriteIfNew(epoch, expiry) &&
		!st.log.Lane(sessionkv.Space(s.ClientID())).Fails()) {
		return nil
	}
	if err := st.n.b.FlushSession(ctx, s.ClientID()); err != nil {
		if !present {
			s.End()
		}
		return fmt.Errorf("%w: %w", engine.ErrStoreUnavailable, err)
	}
	return nil
}

// AwaitTaker waits only for the session that has taken the message. The writer reports an error to
// all who wait if this node no longer owns any one of the sessions that it has written, which need
// not be the taker. If that error were returned, the group would get the message a second time.
func (st *sharedStore) AwaitTaker(r *engine.Routed) {
	a := r.Pending()
	taker := r.Taker()
	if taker == nil {
		st.AwaitDespiteFailure(a, r.Durability())
		return
	}
	var fence kv.Fence
	taker.Visit(func() { fence = taker.Place().Fence() })
	a.Add()
	stored := ack.NewPending(nil)
	st.AwaitDespiteFailure(stored, r.Durability())
	stored.Then(func(code packets.ReasonCode) {
		if code == packets.ServerUnavailable {
			code, _ = st.n.hasLeft(taker.ClientID(), fence)
		}
		a.Finish(code)
	})
}

// proposeDedupRecords proposes deduplication records, in the order of the calls. They tell the
// other nodes which QoS 2 messages are in the shared store; see package fsm. Whoever waits for the
// store also waits for these records.
func (n *clusterNode) proposeDedupRecords(records [][]byte, wait *ack.Pending) {
	cmd := fsm.DedupRecordsCommand()
	leave := func() {
		wait.Add()
		n.Replicator().ProposeAsync(cmd, func(_ any, err error) {
			n.logStore.NoticeClose(err)
			code := packets.Success
			// ErrResultUnknown means that it was applied.
			if err != nil && !errors.Is(err, errs.ErrResultUnknown) {
				code = packets.ServerUnavailable
			}
			wait.Finish(code)
		})
	}
	for _, dedupRecord := range records {
		if len(cmd)+len(dedupRecord) > replication.CommandBytes {
			leave()
			cmd = fsm.DedupRecordsCommand()
		}
		cmd = append(cmd, dedupRecord...)
	}
	leave()
}

// awaitWill waits until the mirror writer has written the will of a client that connects, which
// this node has applied. While the store fails, the client does not wait: the mirror writer writes
// the will when the store works again.
func (n *clusterNode) awaitWill(ctx context.Context) {
	if n.SharedWriter().Fails(kv.SpaceClientWills) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, kv.FailureTimeout)
	defer cancel()
	written := make(chan struct{})
	n.Mirror().Await(kv.SpaceClientWills, n.Mirror().LastIndex(), func(error) { close(written) })
	select {
	case <-written:
	case <-ctx.Done():
	}
}

// awaitMirror makes a retained message wait for the mirror writer.
func (n *clusterNode) awaitMirror(a *ack.Pending, index uint64) {
	n.Mirror().Await(kv.SpaceRetained, index, func(err error) {
		if err != nil {
			n.Log().Debug("a retained message is not in the store", "node", n.Name(),
				"error", err)
			a.Finish(packets.ImplementationSpecificError)
			return
		}
		a.Finish(packets.Success)
	})
}
