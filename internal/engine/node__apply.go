package engine

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
)

// stateMachine is the node as its Replicator sees it. Package fsm applies commands to the
// replicated state. This file and inheritance.go do what follows from that on this node.
type stateMachine clusterNode

var _ StateMachine = (*stateMachine)(nil)

// Apply implements StateMachine.
func (sm *stateMachine) Apply(index uint64, node string, cmd []byte) any {
	defer sm.appliedCommands.notify()
	return sm.state.Apply(index, node, cmd)
}

// Admits implements StateMachine.
func (sm *stateMachine) Admits(node Node) error {
	agreed, own := sm.state.Store().Sessions, node.Attributes[AttributeSessions]
	if agreed == "" || own == agreed {
		return nil
	}
	remedy := "start it without WithStorage"
	if agreed == SessionsInStore {
		remedy = "start it with WithStorage of the store that the others share"
	}
	return fmt.Errorf("shoal: node %s keeps sessions in a %s, and this cluster keeps them in a %s: %s",
		node.Name, own, agreed, remedy)
}

// NodeUp implements StateMachine.
func (sm *stateMachine) NodeUp(index uint64, node Node) {
	n := (*clusterNode)(sm)
	if n.isSelf(node) {
		n.joined(index)
	}
	n.state.AgreeOnSessions(node.Attributes[AttributeSessions])
	n.forwarder.rerouting.changeMembers(func() {
		if n.state.Enter(node.Name, fsm.Member{Since: index, Reference: node.ServerReference}) {
			n.applyFailure(index, node.Name, node.Name) // from its earlier incarnation
		} else {
			n.applyRejoin(index, node.Name)
		}
	})
	if n.isSelf(node) {
		n.spawn(joinAttempt{n, index}.run)
	}
}

// NodeDown implements StateMachine.
func (sm *stateMachine) NodeDown(index uint64, node Node, adopter string) {
	n := (*clusterNode)(sm)
	if n.isSelf(node) {
		n.onEvicted()
	}
	n.forwarder.rerouting.changeMembers(func() {
		n.state.Leave(index, node.Name)
		n.applyFailure(index, node.Name, adopter)
	})
	n.handledBatches.forget(node.Name)
	if n.isUp() {
		n.spawn(func() {
			// While a restarted node replays the log, wills seem to be waiting that were
			// published long ago.
			if n.awaitServing(n.context) == nil {
				n.publishPendingWills()
			}
		})
	}
}

// onEvicted ends the service for all clients, after the cluster has removed this node. Other nodes
// have inherited the sessions, or this node inherits them itself when it comes back.
func (n *clusterNode) onEvicted() {
	n.evicted()
	// This comes before the connections end, because this node may no longer hand on the messages
	// that their clients have not acknowledged.
	n.markAllEvicted()
	n.b.redirectAll("this node was separated from its cluster")
	n.failovers.add(&failover{discard: true})
}

// ServingChanged implements StateMachine.
func (sm *stateMachine) ServingChanged(serving bool) {
	n := (*clusterNode)(sm)
	if serving {

		n.log.Info("serving clients", "node", n.name())
	} else if n.b.Running() == nil {
		n.log.Warn("not serving clients: no lease from the cluster's leader", "node", n.name())
	}
	n.leaseChanged(serving)
}

// The kinds of records that this package adds to a snapshot.
const (
	snapRetained byte = iota + 1
	snapBan
	_ // no longer used
	_
	snapMirrorIndex // see mirrorWriter.index
)

// Snapshot implements StateMachine.
func (sm *stateMachine) Snapshot() (func(io.Writer) error, error) {
	var records [][]byte
	for _, m := range sm.b.retainedStore.all {
		records = append(records, record.AppendMessage([]byte{snapRetained}, m))
	}
	for _, ban := range sm.b.banList.snapshot() {
		records = append(records, appendBan([]byte{snapBan}, &ban))
	}
	records = append(records, codec.AppendUint([]byte{snapMirrorIndex}, sm.mirror.lastIndex()))
	return sm.state.Snapshot(records), nil
}

// Restore implements StateMachine.
func (sm *stateMachine) Restore(src io.Reader) error {
	n := (*clusterNode)(sm)
	if n.isUp() {
		// While the state is being replaced, no message may be routed, and sessions may exist
		// here that the new state does not have. So this node drops them. The Replicator then
		// announces the node again, and it inherits its sessions as after a restart.
		n.onEvicted()
	}
	// The snapshot does not tell who has had the messages that this node was sending; see isOver.
	n.forgetJoinIndex()
	n.mirror.pause()
	n.b.retainedStore.clear()
	n.b.banList.clear()
	n.remote.reset()
	if err := n.state.Restore(src, n.restoreRecord); err != nil {
		return err
	}
	n.appliedCommands.notify()
	n.mirror.checkRole()
	n.b.disconnectAllBanned()
	return nil
}

func (n *clusterNode) restoreRecord(r *codec.Reader) error {
	switch r.Byte() {
	case snapRetained:
		if m := record.ReadMessage(r); r.Err() == nil {
			n.b.retainedStore.restore(m, n.state.CreatorOf(m.Publisher).Tenant)
		}
	case snapBan:
		if ban := readBan(r); r.Err() == nil {
			n.b.banList.put(ban)
		}
	case snapMirrorIndex:
		n.mirror.advance(r.Uint())
	}
	return r.Err()
}

// stateObserver is the node as package fsm sees it. Its methods are called for changes of the State.
type stateObserver clusterNode

var _ fsm.Node = (*stateObserver)(nil)

// ClientClaimed implements fsm.Node.
func (f *stateObserver) ClientClaimed(node, clientID string, cleanStart bool) {
	if n := (*clusterNode)(f); node != n.name() {
		n.fence(clientID, cleanStart)
	}
}

// WillClaimed implements fsm.Node.
func (f *stateObserver) WillClaimed(node, clientID string, epoch uint64, due bool) {
	if n := (*clusterNode)(f); node == n.name() && n.isUp() {
		n.clientReturned(clientID, epoch, due)
	}
}

// WillsChanged implements fsm.Node.
func (f *stateObserver) WillsChanged(index uint64, clientID string) {
	f.mirror.apply(func() []Op {
		op := Op{Space: spaceClientWills, Key: []byte(clientID)}
		op.Value = f.mirror.wills(clientID)
		return []Op{op}
	})
	f.mirror.advance(index)
}

// SessionMoved implements fsm.Node.
func (f *stateObserver) SessionMoved(clientID, from, _ string) {
	if n := (*clusterNode)(f); from == n.name() {
		n.dropTransferred(clientID)
	}
}

// SessionTook implements fsm.Node.
func (f *stateObserver) SessionTook(clientID string, e *core.Entry) {
	f.forwarder.unacked.taken(clientID, e)
}

// SessionLacks implements fsm.Node.
func (f *stateObserver) SessionLacks(clientID string, behind uint64) {
	f.forwarder.unacked.truncate(clientID, behind)
}

// StoreChanged implements fsm.Node.
func (f *stateObserver) StoreChanged() { f.mirror.checkRole() }

// Retain implements fsm.Node. All nodes have the retained messages in memory, in the same order
// (guarantee 6). After a restart, nodes get them from the replicated log, or from the store that
// all nodes share, into which one of them writes them (keeper.go).
func (f *stateObserver) Retain(index uint64, r *codec.Reader) any {
	m := record.ReadMessage(r)
	if r.Err() != nil {
		return r.Err()
	}
	m.Payload = append([]byte(nil), m.Payload...) // the memory of the command is reused
	to := dedup.Recipient{Kind: dedup.Retained, Name: m.TopicName}
	first := true
	if o := m.Origin; o != nil {
		// A message that is published again must not be retained again, because a newer one may
		// have replaced it.
		first = f.state.Delivered.TakeAgreed(m.Publisher, o, to)
		over := f.state.ForgetIfOver(m.Publisher, o)
		first = first && !(over && o.Again != 0)
	}
	if first {
		tenant := f.b.tenantOfPublisher(m.Publisher)
		f.mirror.apply(func() []Op {
			f.b.retainedStore.set(m, tenant)
			return []Op{opFor(m)}
		})
	}
	f.mirror.advance(index)
	return index
}

// Ban implements fsm.Node.
func (f *stateObserver) Ban(index uint64, r *codec.Reader) any {
	defer f.mirror.advance(index)
	return f.b.applyBanCommand(r)
}

// What this node does when a node joins or is lost. Package fsm decides who inherits what.

// applyFailure applies the log entry that removes a lost node: its sessions and routes become those of
// its heirs. The caller holds n.rerouting.steps.
func (n *clusterNode) applyFailure(step uint64, lost, adopter string) {
	estate := n.state.Open(lost, adopter)
	if lost != n.name() {
		sent := n.forwarder.rerouting.begin(lost, estate.Candidates())
		defer n.spawn(func() { n.forwarder.rerouting.collect(lost, sent, lost == adopter) })
	}
	// Messages that are routed before this are marked with an earlier log index.
	n.beginChange(step)
	n.state.Lose(step, estate, n.name())
	if mine, isHeir := estate.Routes[n.name()]; isHeir && n.isUp() {
		begun := make(chan struct{})
		defer close(begun)
		filters := slices.Collect(maps.Keys(mine))
		n.failovers.add(&failover{
			index: step, failed: lost, sessions: estate.Sessions, filters: filters, begun: begun,
			term: n.term(),
		})
		if lost != adopter {
			n.remote.hold(step, n.name(), filters)
		}
	}
	n.state.Bequeath(estate)
	n.finishChange(step)
}

// applyRejoin applies the log entry with which a lost node comes back. The node adopts the sessions
// that are still its own because there was no heir. The caller holds n.rerouting.steps.
func (n *clusterNode) applyRejoin(step uint64, node string) {
	estate := n.state.Reopen(node)
	n.state.Lose(step, estate, n.name())
	if len(estate.Sessions) > 0 && n.isUp() {
		begun := make(chan struct{})
		defer close(begun)
		n.failovers.add(&failover{
			index: step, failed: node, sessions: estate.Sessions, begun: begun,
			term:    n.term(),
			filters: slices.Collect(maps.Keys(estate.Routes[node])),
		})
	}
	n.finishChange(step)
}

// finishChange completes a log entry with which a node has joined or was lost.
func (n *clusterNode) finishChange(index uint64) {
	n.mirror.checkRole()
	n.failovers.advance(index)
	n.forwarder.forgetIdlePeers()
}

// AwardsChanged implements fsm.Node.
func (f *stateObserver) AwardsChanged(index uint64, messages []fsm.Digest) {
	if f.sharedWriter == nil {
		return
	}
	f.mirror.apply(func() (ops []Op) {
		for _, m := range messages {
			key := m[:]
			ops = append(ops, Op{Space: spaceDeliveryLocks, Key: key, Value: f.mirror.deliveryLock(string(key))})
		}
		return ops
	})
	f.mirror.advance(index)
}

// AwardsAged implements fsm.Node. It withdraws the copies that have lost while their clients were
// away, before their awards are forgotten.
func (f *stateObserver) AwardsAged() {
	if !f.isUp() {
		return
	}
	f.spawn(f.dropAllLockedElsewhere)
}
