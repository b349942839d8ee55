package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// sharedStore stores sessions in a store that all nodes share (commonlog.go, commonsession.go).
// The replicated log also has, for each session, that it exists, its subscriptions, so that
// messages for its heir can be routed (inheritance.go), and the notes of commonnotes.go.
type sharedStore struct {
	noSteps
	n        *clusterNode
	log      *fencedWriter
	logStore *logStore
}

var _ sessionStore = (*sharedStore)(nil)

// write adds changes of a session's Space.
func (c *sharedStore) write(s *session, note []byte, ops ...Op) {
	c.log.write(sessionSpace(s.clientID), s.fence, note, ops...)
}

func (c *sharedStore) meta(s *session) { c.write(s, nil, s.metaOp()) }

func (c *sharedStore) replace(s *session) {
	c.logStore.replace(s)
	s.writeWhole()
}

func (c *sharedStore) forget(s *session) {
	c.write(s, nil, Op{Space: sessionSpace(s.clientID)})
	c.logStore.forget(s)
}

func (c *sharedStore) subscribed(s *session, sub *subscription) {
	c.logStore.subscribed(s, sub)
	c.write(s, nil, subscriptionOp(s.clientID, sub))
}

func (c *sharedStore) unsubscribed(s *session, filter string) {
	c.logStore.unsubscribed(s, filter)
	c.write(s, nil, unsubscribedOp(s.clientID, filter))
}

func (c *sharedStore) enqueued(s *session, e *core.Entry) {
	c.write(s, s.dedupRecordFor(e), entryOp(s.clientID, e))
}

func (c *sharedStore) sent(s *session, e *core.Entry) { c.write(s, nil, stateOp(s.clientID, e)) }

func (c *sharedStore) pubRecReceived(s *session, e *core.Entry) {
	c.write(s, fsm.NoteHere(), stateOp(s.clientID, e))
}

func (c *sharedStore) entryEnded(s *session, e *core.Entry) {
	c.write(s, nil, endOps(s.clientID, e)...)
}

func (c *sharedStore) received(s *session, packetID uint16) {
	c.write(s, nil, receivedOp(s.clientID, packetID, true))
}

func (c *sharedStore) completed(s *session, packetID uint16) {
	c.write(s, s.dedupRecordForRelease(packetID), receivedOp(s.clientID, packetID, false))
}

func (c *sharedStore) await(a *pending, d Durability) {
	if d == DurabilityMemory {
		return
	}
	c.awaitStore(a, false)
	c.logStore.await(a, d)
}

// awaitStore makes a wait until the store has everything so far. Messages that arrive while their
// sessions are being adopted are written when the adoption ends, so the wait begins then.
func (c *sharedStore) awaitStore(a *pending, patient bool) {
	if !c.logStore.later(a, func() { c.log.addWaiter(a, patient) }) {
		c.log.awaitWritten(a, patient)
	}
}

func (c *sharedStore) awaitDespiteFailure(a *pending, d Durability) {
	if d == DurabilityMemory {
		return
	}
	c.awaitStore(a, true)
	c.logStore.await(a, d)
}

func (c *sharedStore) enqueue(a *pending, d Durability) {
	c.awaitStore(a, false)
	c.logStore.enqueue(a, d)
}

func (c *sharedStore) throttle(ctx context.Context) {
	c.logStore.throttle(ctx)
	c.log.throttle(ctx)
}

func (c *sharedStore) reserve(ctx context.Context, bytes int) error {
	if err := c.logStore.reserve(ctx, bytes); err != nil {
		return err
	}
	err := c.log.reserve(ctx, bytes)
	if err != nil {
		c.logStore.unreserve(bytes)
	}
	return err
}

func (c *sharedStore) unreserve(bytes int) {
	c.logStore.unreserve(bytes)
	c.log.release(bytes)
}

func (c *sharedStore) kvWriter() *writer { return c.log.base() }

// releasedAgain deletes the packet identifier. The store may still have it, if a lost node had
// released it without telling the cluster.
func (c *sharedStore) releasedAgain(s *session, packetID uint16) { c.completed(s, packetID) }

// storeWill waits for the keeper, which writes the wills of all clients.
func (c *sharedStore) storeWill(ctx context.Context, _ *session, _ uint32, _ *will, d Durability) {
	if d != DurabilityMemory {
		c.n.awaitWill(ctx)
	}
}

func (c *sharedStore) created(s *session) { s.beginNumbers() }

func (c *sharedStore) attached(s *session) { s.holdGroupMessages() }

func (c *sharedStore) firstShare(s *session) { s.takeFence() }

func (c *sharedStore) refusesEntry(s *session, sc *batch, e *core.Entry) bool {
	return s.refusesInSequence(sc, e, nodeBatchOf(sc).store.refuses)
}

func (c *sharedStore) drop(s *session) { c.logStore.drop(s) }

func (c *sharedStore) restored(s *session, rewrite bool) { s.writeRestored(rewrite) }

// storeRefuses reports whether a shared store has failed for so long that messages are refused.
func (n *clusterNode) storeRefuses() bool { return n.sharedWriter != nil && n.sharedWriter.refuses() }

func (c *sharedStore) hasSequences() bool { return true }

// storeNew stores a new persistent session before its CONNECT is answered. If this node is lost,
// the heir then finds the new session in the store, and nothing of an earlier one. The caller has
// the claim on the ClientID.
func (c *sharedStore) storeNew(ctx context.Context, s *session, epoch uint64, expiry uint32,
	present bool,
) error {
	if expiry == 0 || (!s.writeIfNew(epoch, expiry) && !c.log.fails()) {
		return nil
	}
	if err := c.n.b.flushStore(ctx); err != nil {
		if !present {
			s.end()
		}
		return fmt.Errorf("%w: %w", errStoreUnavailable, err)
	}
	return nil
}

// awaitTaker waits for the taker alone. The log reports an error to all who wait if any session was
// lost that this node has written. The member that has taken the message may be another one. If the
// error were passed on then, the group would get the message a second time.
func (c *sharedStore) awaitTaker(r *routed) {
	a, taker := r.pending(), r.taker
	if taker == nil {
		c.awaitDespiteFailure(a, r.durability)
		return
	}
	var fence Fence
	taker.visit(func() { fence = taker.fence })
	a.add()
	stored := newPending(nil)
	c.awaitDespiteFailure(stored, r.durability)
	stored.then(func(code packets.ReasonCode) {
		if code == packets.ServerUnavailable {
			code, _ = c.n.hasLeft(taker.clientID, fence)
		}
		a.finish(code)
	})
}

// Notes are commands that tell the other nodes which QoS 2 messages are in the shared store; see
// package fsm. Whoever waits for the store also waits for the notes.

// proposeDedupRecords proposes notes, in the order of the calls.
func (n *clusterNode) proposeDedupRecords(notes [][]byte, wait *pending) {
	cmd := fsm.NotesCommand()
	leave := func() {
		wait.add()
		n.replicator.ProposeAsync(cmd, func(_ any, err error) {
			n.logStore.noticeClose(err)
			code := packets.Success
			// ErrResultUnknown means that it was applied
			if err != nil && !errors.Is(err, ErrResultUnknown) {
				code = packets.ServerUnavailable
			}
			wait.finish(code)
		})
	}
	for _, note := range notes {
		if len(cmd)+len(note) > commandBytes {
			leave()
			cmd = fsm.NotesCommand()
		}
		cmd = append(cmd, note...)
	}
	leave()
}

// awaitWill waits until the keeper has written the will of a client that connects, which this node
// has applied. While the store fails, the client does not wait: the keeper writes the will when the
// store works again.
func (n *clusterNode) awaitWill(ctx context.Context) {
	if n.sharedWriter.fails() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, failureTimeout)
	defer cancel()
	written := make(chan struct{})
	n.mirror.await(n.mirror.lastIndex(), func(error) { close(written) })
	select {
	case <-written:
	case <-ctx.Done():
	}
}

// awaitMirror makes a retained message wait for the keeper.
func (n *clusterNode) awaitMirror(a *pending, index uint64) {
	n.mirror.await(index, func(err error) {
		if err != nil {
			n.log.Debug("a retained message is not in the store", "node", n.name(),
				"error", err)
			a.finish(packets.ImplementationSpecificError)
			return
		}
		a.finish(packets.Success)
	})
}
