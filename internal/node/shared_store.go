package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/replication"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// sharedStore stores sessions in a store that all nodes share (commonlog.go, commonsession.go).
// The replicated log also has, for each session, that it exists, its subscriptions, so that
// messages for its heir can be routed (inheritance.go), and the notes of commonnotes.go.
type sharedStore struct {
	engine.NoStoreSteps
	n        *clusterNode
	log      *kv.FencedWriter
	logStore *replication.Store
}

var _ engine.Store = (*sharedStore)(nil)

// write adds changes of a session's Space.
func (c *sharedStore) write(s *engine.Session, note []byte, ops ...kv.Op) {
	c.log.Write(engine.SessionSpace(s.ClientID()), s.Fence(), note, ops...)
}

func (c *sharedStore) Meta(s *engine.Session) { c.write(s, nil, s.MetaOp()) }

func (c *sharedStore) Replace(s *engine.Session) {
	c.logStore.Replace(s)
	s.WriteWhole()
}

func (c *sharedStore) Forget(s *engine.Session) {
	c.write(s, nil, kv.Op{Space: engine.SessionSpace(s.ClientID())})
	c.logStore.Forget(s)
}

func (c *sharedStore) Subscribed(s *engine.Session, sub *engine.Subscription) {
	c.logStore.Subscribed(s, sub)
	c.write(s, nil, engine.SubscriptionOp(s.ClientID(), sub))
}

func (c *sharedStore) Unsubscribed(s *engine.Session, filter string) {
	c.logStore.Unsubscribed(s, filter)
	c.write(s, nil, engine.UnsubscribedOp(s.ClientID(), filter))
}

func (c *sharedStore) Enqueued(s *engine.Session, e *core.Entry) {
	c.write(s, s.DedupRecordFor(e), engine.EntryOp(s.ClientID(), e))
}

func (c *sharedStore) Sent(s *engine.Session, e *core.Entry) {
	c.write(s, nil, engine.StateOp(s.ClientID(), e))
}

func (c *sharedStore) PubRecReceived(s *engine.Session, e *core.Entry) {
	c.write(s, fsm.RecordOwner(), engine.StateOp(s.ClientID(), e))
}

func (c *sharedStore) EntryEnded(s *engine.Session, e *core.Entry) {
	c.write(s, nil, engine.EndOps(s.ClientID(), e)...)
}

func (c *sharedStore) Received(s *engine.Session, packetID uint16) {
	c.write(s, nil, engine.ReceivedOp(s.ClientID(), packetID, true))
}

func (c *sharedStore) Completed(s *engine.Session, packetID uint16) {
	c.write(s, s.DedupRecordForRelease(packetID), engine.ReceivedOp(s.ClientID(), packetID, false))
}

func (c *sharedStore) Await(a *ack.Pending, d ack.Durability) {
	if d == ack.DurabilityMemory {
		return
	}
	c.awaitStore(a, false)
	c.logStore.Await(a, d)
}

// awaitStore makes a wait until the store has everything so far. Messages that arrive while their
// sessions are being adopted are written when the adoption ends, so the wait begins then.
func (c *sharedStore) awaitStore(a *ack.Pending, patient bool) {
	if !c.logStore.Later(a, func() { c.log.AddWaiter(a, patient) }) {
		c.log.AwaitWritten(a, patient)
	}
}

func (c *sharedStore) AwaitDespiteFailure(a *ack.Pending, d ack.Durability) {
	if d == ack.DurabilityMemory {
		return
	}
	c.awaitStore(a, true)
	c.logStore.Await(a, d)
}

func (c *sharedStore) Enqueue(a *ack.Pending, d ack.Durability) {
	c.awaitStore(a, false)
	c.logStore.Enqueue(a, d)
}

func (c *sharedStore) Throttle(ctx context.Context) {
	c.logStore.Throttle(ctx)
	c.log.Throttle(ctx)
}

func (c *sharedStore) Reserve(ctx context.Context, bytes int) error {
	if err := c.logStore.Reserve(ctx, bytes); err != nil {
		return err
	}
	err := c.log.Reserve(ctx, bytes)
	if err != nil {
		c.logStore.Unreserve(bytes)
	}
	return err
}

func (c *sharedStore) Unreserve(bytes int) {
	c.logStore.Unreserve(bytes)
	c.log.Release(bytes)
}

func (c *sharedStore) KVWriter() *kv.Writer { return c.log.Base() }

// ReleasedAgain deletes the packet identifier. The store may still have it, if a lost node had
// released it without telling the cluster.
func (c *sharedStore) ReleasedAgain(s *engine.Session, packetID uint16) { c.Completed(s, packetID) }

// StoreWill waits for the keeper, which writes the wills of all clients.
func (c *sharedStore) StoreWill(ctx context.Context, _ *engine.Session, _ uint32, _ *engine.Will, d ack.Durability) {
	if d != ack.DurabilityMemory {
		c.n.awaitWill(ctx)
	}
}

func (c *sharedStore) Created(s *engine.Session) { s.BeginNumbers() }

func (c *sharedStore) Attached(s *engine.Session) { s.HoldGroupMessages() }

func (c *sharedStore) FirstShare(s *engine.Session) { s.TakeFence() }

func (c *sharedStore) RefusesEntry(s *engine.Session, sc *engine.Batch, e *core.Entry) bool {
	return s.RefusesInSequence(sc, e, nodeBatchOf(sc).store.refuses)
}

func (c *sharedStore) Drop(s *engine.Session) { c.logStore.Drop(s) }

func (c *sharedStore) Restored(s *engine.Session, rewrite bool) { s.WriteRestored(rewrite) }

// storeRefuses reports whether a shared store has failed for so long that messages are refused.
func (n *clusterNode) storeRefuses() bool {
	return n.SharedWriter() != nil && n.SharedWriter().Refuses()
}

func (c *sharedStore) HasSequences() bool { return true }

// StoreNew stores a new persistent session before its CONNECT is answered. If this node is lost,
// the heir then finds the new session in the store, and nothing of an earlier one. The caller has
// the claim on the ClientID.
func (c *sharedStore) StoreNew(ctx context.Context, s *engine.Session, epoch uint64, expiry uint32,
	present bool,
) error {
	if expiry == 0 || (!s.WriteIfNew(epoch, expiry) && !c.log.Fails()) {
		return nil
	}
	if err := c.n.b.FlushStore(ctx); err != nil {
		if !present {
			s.End()
		}
		return fmt.Errorf("%w: %w", engine.ErrStoreUnavailable, err)
	}
	return nil
}

// AwaitTaker waits for the taker alone. The log reports an error to all who wait if any session was
// lost that this node has written. The member that has taken the message may be another one. If the
// error were passed on then, the group would get the message a second time.
func (c *sharedStore) AwaitTaker(r *engine.Routed) {
	a, taker := r.Pending(), r.Taker()
	if taker == nil {
		c.AwaitDespiteFailure(a, r.Durability())
		return
	}
	var fence kv.Fence
	taker.Visit(func() { fence = taker.Fence() })
	a.Add()
	stored := ack.NewPending(nil)
	c.AwaitDespiteFailure(stored, r.Durability())
	stored.Then(func(code packets.ReasonCode) {
		if code == packets.ServerUnavailable {
			code, _ = c.n.hasLeft(taker.ClientID(), fence)
		}
		a.Finish(code)
	})
}

// Notes are commands that tell the other nodes which QoS 2 messages are in the shared store; see
// package fsm. Whoever waits for the store also waits for the notes.

// proposeDedupRecords proposes notes, in the order of the calls.
func (n *clusterNode) proposeDedupRecords(notes [][]byte, wait *ack.Pending) {
	cmd := fsm.DedupRecordsCommand()
	leave := func() {
		wait.Add()
		n.Replicator().ProposeAsync(cmd, func(_ any, err error) {
			n.logStore.NoticeClose(err)
			code := packets.Success
			// ErrResultUnknown means that it was applied
			if err != nil && !errors.Is(err, errs.ErrResultUnknown) {
				code = packets.ServerUnavailable
			}
			wait.Finish(code)
		})
	}
	for _, note := range notes {
		if len(cmd)+len(note) > replication.CommandBytes {
			leave()
			cmd = fsm.DedupRecordsCommand()
		}
		cmd = append(cmd, note...)
	}
	leave()
}

// awaitWill waits until the keeper has written the will of a client that connects, which this node
// has applied. While the store fails, the client does not wait: the keeper writes the will when the
// store works again.
func (n *clusterNode) awaitWill(ctx context.Context) {
	if n.SharedWriter().Fails() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, kv.FailureTimeout)
	defer cancel()
	written := make(chan struct{})
	n.Mirror().Await(n.Mirror().LastIndex(), func(error) { close(written) })
	select {
	case <-written:
	case <-ctx.Done():
	}
}

// awaitMirror makes a retained message wait for the keeper.
func (n *clusterNode) awaitMirror(a *ack.Pending, index uint64) {
	n.Mirror().Await(index, func(err error) {
		if err != nil {
			n.Log().Debug("a retained message is not in the store", "node", n.Name(),
				"error", err)
			a.Finish(packets.ImplementationSpecificError)
			return
		}
		a.Finish(packets.Success)
	})
}
