package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
)

// commonStore stores sessions in a store that all nodes share (commonlog.go, commonsession.go).
// The replicated log also has, for each session, that it exists, its subscriptions, so that
// messages for its heir can be routed (inheritance.go), and the notes of commonnotes.go.
type commonStore struct {
	noSteps
	n      *clusterNode
	log    *commonLog
	agreed *replication
}

var _ sessionStore = (*commonStore)(nil)

// write adds changes of a session's Space.
func (c *commonStore) write(s *session, note []byte, ops ...Op) {
	c.log.write(sessionSpace(s.clientID), s.fence, note, ops...)
}

func (c *commonStore) meta(s *session) { c.write(s, nil, s.metaOp()) }

func (c *commonStore) whole(s *session) {
	c.agreed.whole(s)
	s.writeWhole()
}

func (c *commonStore) forget(s *session) {
	c.write(s, nil, Op{Space: sessionSpace(s.clientID)})
	c.agreed.forget(s)
}

func (c *commonStore) subscribed(s *session, sub *subscription) {
	c.agreed.subscribed(s, sub)
	c.write(s, nil, subscriptionOp(s.clientID, sub))
}

func (c *commonStore) unsubscribed(s *session, filter string) {
	c.agreed.unsubscribed(s, filter)
	c.write(s, nil, unsubscribedOp(s.clientID, filter))
}

func (c *commonStore) enqueued(s *session, e *core.Entry) {
	c.write(s, s.noteEntry(e), entryOp(s.clientID, e))
}

func (c *commonStore) sent(s *session, e *core.Entry) { c.write(s, nil, stateOp(s.clientID, e)) }

func (c *commonStore) pubRecReceived(s *session, e *core.Entry) {
	c.write(s, fsm.NoteHere(), stateOp(s.clientID, e))
}

func (c *commonStore) entryEnded(s *session, e *core.Entry) {
	c.write(s, nil, endOps(s.clientID, e)...)
}

func (c *commonStore) received(s *session, packetID uint16) {
	c.write(s, nil, receivedOp(s.clientID, packetID, true))
}

func (c *commonStore) completed(s *session, packetID uint16) {
	c.write(s, s.noteOver(packetID), receivedOp(s.clientID, packetID, false))
}

func (c *commonStore) await(a *acceptance, d Durability) {
	if d == DurabilityMemory {
		return
	}
	c.awaitStore(a, false)
	c.agreed.await(a, d)
}

// awaitStore makes a wait until the store has everything so far. Messages that arrive while their
// sessions are being adopted are written when the adoption ends, so the wait begins then.
func (c *commonStore) awaitStore(a *acceptance, patient bool) {
	if !c.agreed.later(a, func() { c.log.wait(a, patient) }) {
		c.log.awaitAll(a, patient)
	}
}

func (c *commonStore) awaitPatient(a *acceptance, d Durability) {
	if d == DurabilityMemory {
		return
	}
	c.awaitStore(a, true)
	c.agreed.await(a, d)
}

func (c *commonStore) enqueue(a *acceptance, d Durability) {
	c.awaitStore(a, false)
	c.agreed.enqueue(a, d)
}

func (c *commonStore) admit(ctx context.Context) {
	c.agreed.admit(ctx)
	c.log.admit(ctx)
}

func (c *commonStore) enter(ctx context.Context, bytes int) error {
	if err := c.agreed.enter(ctx, bytes); err != nil {
		return err
	}
	err := c.log.enter(ctx, bytes)
	if err != nil {
		c.agreed.giveBack(bytes)
	}
	return err
}

func (c *commonStore) giveBack(bytes int) {
	c.agreed.giveBack(bytes)
	c.log.giveBack(bytes)
}

func (c *commonStore) storeLog() *storeLog { return c.log.base() }

// releasedAgain deletes the packet identifier. The store may still have it, if a lost node had
// released it without telling the cluster.
func (c *commonStore) releasedAgain(s *session, packetID uint16) { c.completed(s, packetID) }

// keepWill waits for the keeper, which writes the wills of all clients.
func (c *commonStore) keepWill(ctx context.Context, _ *session, _ uint32, _ *will, d Durability) {
	if d != DurabilityMemory {
		c.n.awaitWill(ctx)
	}
}

func (c *commonStore) created(s *session) { s.beginNumbers() }

func (c *commonStore) attached(s *session) { s.holdGroupMessages() }

func (c *commonStore) firstShare(s *session) { s.takeFence() }

func (c *commonStore) refusesEntry(s *session, sc *scratch, e *core.Entry) bool {
	return s.refusesInSeries(sc, e, workOf(sc).store.refuses)
}

func (c *commonStore) drop(s *session) { c.agreed.drop(s) }

func (c *commonStore) adopted(s *session, rewrite bool) { s.writeAdopted(rewrite) }

// storeRefuses reports whether a shared store has failed for so long that messages are refused.
func (n *clusterNode) storeRefuses() bool { return n.commonLog != nil && n.commonLog.refuses() }
