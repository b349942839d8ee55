package engine

import (
	"slices"

	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Only one member of a shared group gets a QoS 2 message (guarantee 7, [MQTT-4.8.2-5]). In a
// redelivery, the message enters the new member's queue before it leaves that of the old one, so a
// crash can leave two copies. The same holds for a failover or a move of the session. Such an entry
// is sent only after the replicated log has granted it the delivery lock of the message (package
// fsm), and the other copies are removed.
//
// A session that redelivers a message releases its lock first, and waits until all nodes know that.
// So a node may remove a copy whenever it knows that another entry holds the lock: that entry sends
// the message, or its own copy arrives later.
//
// If the nodes share a store, the mirror writer copies the locks there, for a new cluster:
//
//	Space "awards"  key fsm.DeliveryLock.Message → the fsm.DeliveryLock

// acquireLocks proposes delivery locks for the result of NextToLock. The caller holds s.mu.
func (p *Place) acquireLocks(entries []core.Entry) {
	cl := p.s.b.cluster
	committed := make(chan error, 1)
	// The Placement is read first: if the cluster evicts this node after the check, the proposal
	// has no effect.
	if placed := cl.State().Placement(p.s.clientID); placed == nil || p.IsOutdated() {
		committed <- membership.ErrEvicted
	} else {
		// s.mu is held, so that a release of these locks is proposed after their acquisition.
		cmd := fsm.AcquireLocksCommand(p.s.clientID, placed, p.locksFor(entries))
		cl.Replicator().ProposeAsync(cmd, func(_ any, err error) { committed <- err })
	}
	cl.Spawn(func() {
		err := cl.ResultOf(committed)
		if err == nil {
			err = cl.awaitLocksStored()
		}
		p.finishAcquire(err)
	})
}

// finishAcquire handles the result of acquireLocks, and sends the messages whose locks the session
// now holds. After an error, or if a lock is still free, the session tries again after a pause.
func (p *Place) finishAcquire(err error) {
	s := p.s
	cl := s.b.cluster
	stateOf := p.lockState
	if err != nil {
		cl.Sleep(kv.RetryInterval)
		stateOf = func(*core.Entry) core.LockState { return core.LockFree }
	}
	s.lock()
	all := !s.phase.Lives() || s.queue.ApplyLocks(stateOf)
	s.unlock()
	if !all && err == nil {
		cl.Sleep(RelayInterval)
	}
	if cl.Context().Err() == nil {
		s.Visit(func() { s.mark(dueSend) })
	}
}

// lockState returns who holds the delivery lock of an entry's message, as far as this node knows.
func (p *Place) lockState(e *core.Entry) core.LockState {
	lock := fsm.LockFor(p.s.clientID, e)
	switch holder, taken := p.s.b.cluster.State().LockHolder(lock.Message); {
	case !taken:
		return core.LockFree
	case holder == lock.Holder:
		return core.LockHeld
	}
	return core.LockHeldElsewhere
}

// holdsLock reports whether an entry that is not sent yet holds the delivery lock of its message.
func (p *Place) holdsLock(e *core.Entry) bool {
	return e.Share != "" && e.QoS == 2 && e.State == core.Queued && p.lockState(e) == core.LockHeld
}

// IsLocked reports whether any entry holds the delivery lock of a message.
func (cl *Cluster) IsLocked(e *core.Entry) bool {
	if e.Msg.QoS != 2 {
		return false
	}
	_, taken := cl.State().LockHolder(fsm.MessageOf(e))
	return taken
}

func (p *Place) locksFor(entries []core.Entry) (list []fsm.DeliveryLock) {
	for i := range entries {
		list = append(list, fsm.LockFor(p.s.clientID, &entries[i]))
	}
	return list
}

// mayBeLocked returns the reserved entries that may hold a delivery lock. This node may not know of
// the lock: its proposal may be in flight, or a shared store may still have a lock that a failed
// node has released.
func mayBeLocked(reserved []core.Entry) (list []core.Entry) {
	for i := range reserved {
		if reserved[i].NeedsLock() {
			list = append(list, reserved[i])
		}
	}
	return list
}

// releaseLocks releases the delivery locks of reserved entries, and calls then on another goroutine
// when all nodes and a shared store know that. Like whenReplicated, it does not call then if this
// node is evicted or stops.
func (p *Place) releaseLocks(entries []core.Entry, evicted func() bool, then func()) {
	cl := p.s.b.cluster
	p.s.b.redeliveries.Add()
	cl.Spawn(func() {
		defer p.s.b.redeliveries.Done()
		for !evicted() && !p.IsOutdated() && cl.Context().Err() == nil {
			// A new cluster may have restored a lock from the store once more.
			if p.releaseLocksOnce(entries) == nil &&
				!slices.ContainsFunc(entries, func(e core.Entry) bool { return p.holdsLock(&e) }) {
				then()
				return
			}
			cl.Sleep(kv.RetryInterval)
		}
	})
}

func (p *Place) releaseLocksOnce(entries []core.Entry) error {
	cl := p.s.b.cluster
	result := make(chan error, 1)
	cl.WithinTerm(func() {
		if p.IsOutdated() { // the successor may have sent the messages
			result <- membership.ErrEvicted
			return
		}
		cl.Replicator().ProposeAsync(fsm.ReleaseLocksCommand(p.locksFor(entries)),
			func(_ any, err error) { result <- err })
	})
	if err := cl.ResultOf(result); err != nil {
		return err
	}
	cl.AfterBarrier(func(err error) { result <- err })
	if err := cl.ResultOf(result); err != nil {
		return err
	}
	return cl.awaitLocksStored()
}

// awaitLocksStored returns when a shared store has the delivery locks as this node knows them.
func (cl *Cluster) awaitLocksStored() error {
	if cl.sharedWriter == nil {
		return nil
	}
	stored := make(chan error, 1)
	cl.mirror.Await(kv.SpaceDeliveryLocks, cl.mirror.LastIndex(), func(err error) { stored <- err })
	return cl.ResultOf(stored)
}

// DropAllLockedElsewhere calls dropLockedElsewhere for all sessions.
func (cl *Cluster) DropAllLockedElsewhere() {
	for _, s := range cl.b.sessions.allLive() {
		s.place.dropLockedElsewhere()
	}
}

// dropLockedElsewhere removes the entries whose delivery lock another entry holds.
func (p *Place) dropLockedElsewhere() {
	s := p.s
	s.lock()
	defer s.unlock()
	if s.phase != PhaseOwned {
		return
	}
	isSurplus := func(e *core.Entry) bool {
		// A proposal in flight may still get the lock, if the holder releases it.
		return e.NeedsLock() && !s.queue.IsLocking(e) && p.lockState(e) == core.LockHeldElsewhere
	}
	for _, e := range s.queue.Reserve(isSurplus) {
		s.queue.CommitReserved(e.Seq)
	}
	if paged := s.queue.Paged(); paged == nil || len(paged.Groups) == 0 {
		return
	}
	s.queue.startSweep(&sweeps.Sweep{
		Kind: sweeps.Locked,
		Skip: func(m *sweeps.Summary) bool {
			return !slices.ContainsFunc(m.Locks(), func(message fsm.Digest) bool {
				_, locked := s.b.cluster.State().LockHolder(message)
				return locked
			})
		},
		Decide: sweeps.If(isSurplus, sweeps.Withdraw),
	})
}

// After the failure of a node, two members of a shared group may have the same message. A node
// remembers for RerouteTimeout which of these messages its clients have acknowledged. If the other
// member leaves, this node does not take its copy, since the same client might get it again. For
// QoS 2, the delivery lock tells all nodes who gets the message.

// GroupMessage identifies a message for a shared group.
type GroupMessage struct {
	ID    MsgID
	Group string
}

// recordAcked remembers that a client has acknowledged a message of its shared group which another
// member may have as well. That includes a message that has come with the session, since its last
// owner node may fail before it has accepted the message. The caller holds s.mu.
func (p *Place) recordAcked(e *core.Entry, why core.Why) {
	if (e.PossiblyDelivered || e.Redelivered || e.Seq <= p.lastTransferred) && e.Share != "" &&
		(why == core.Acknowledged || why == core.Refused) {
		p.s.b.cluster.acked.Add(GroupMessage{e.Msg.ID, e.Share})
	}
}

// isSurplus reports whether a copy of a group's message is not needed: a member on this node has
// acknowledged the message, or an entry holds its delivery lock. e must not be that entry.
func (cl *Cluster) isSurplus(e *core.Entry) bool {
	return cl != nil && (cl.acked.Has(GroupMessage{e.Msg.ID, e.Share}) || cl.IsLocked(e))
}

// dropGroupDuplicates removes duplicates from a restored session: a group's message can be in it
// twice, if the session redelivered the message to another member and then got it back, or got it
// anew, and the node failed before the first entry was removed. The first entry is the one to
// remove: at QoS 2 it was never sent, even if it counts as possibly delivered because the client
// was connected. A message that a member on this node has acknowledged is removed as well. All
// other messages of groups are marked as Redelivered, so that those of QoS 2 need a delivery lock.
// The caller holds s.mu.
func (p *Place) dropGroupDuplicates() {
	s := p.s
	last := make(map[GroupMessage]uint64)
	s.queue.Entries(func(e *core.Entry) {
		if e.Share != "" {
			last[GroupMessage{e.Msg.ID, e.Share}] = e.Seq
		}
	})
	if len(last) == 0 {
		return
	}
	twice := s.queue.Reserve(func(e *core.Entry) bool {
		key := GroupMessage{e.Msg.ID, e.Share}
		return e.Share != "" && (e.IsRedeliverable() || e.State == core.Queued) &&
			(e.Seq < last[key] || s.b.cluster.acked.Has(key)) && !p.holdsLock(e)
	})
	for i := range twice {
		s.queue.CommitReserved(twice[i].Seq)
	}
	s.queue.Entries(func(e *core.Entry) {
		e.Redelivered = e.Share != "" // the failed node may have redelivered it
	})
}
