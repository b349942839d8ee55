package node

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/admission"
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/retain"
	core "github.com/shoalmq/shoal/internal/session"
)

// stateMachine is the node as its Replicator sees it. Package fsm applies commands to the
// replicated state. This file and inheritance.go do what follows from that on this node.
type stateMachine clusterNode

var _ membership.StateMachine = (*stateMachine)(nil)

// Apply implements StateMachine.
func (sm *stateMachine) Apply(index uint64, node string, cmd []byte) any {
	defer sm.AppliedCommands().Notify()
	return sm.State().Apply(index, node, cmd)
}

// Admits implements StateMachine.
func (sm *stateMachine) Admits(node membership.Node) error {
	agreed, own := sm.State().Store().Sessions, node.Attributes[membership.AttributeSessions]
	if agreed == "" || own == agreed {
		return nil
	}
	remedy := "start it without WithStorage"
	if agreed == membership.SessionsInStore {
		remedy = "start it with WithStorage of the store that the others share"
	}
	return fmt.Errorf("shoal: node %s keeps sessions in a %s, and this cluster keeps them in a %s: %s",
		node.Name, own, agreed, remedy)
}

// NodeUp implements StateMachine.
func (sm *stateMachine) NodeUp(index uint64, node membership.Node) {
	n := (*clusterNode)(sm)
	if n.IsSelf(node) {
		n.Joined(index)
	}
	n.State().AgreeOnSessions(node.Attributes[membership.AttributeSessions])
	n.Forwarder.Rerouting().ChangeMembers(func() {
		if n.State().Enter(node.Name, fsm.Member{Since: index, Reference: node.ServerReference}) {
			n.applyFailure(index, node.Name, node.Name) // from its earlier incarnation
		} else {
			n.applyRejoin(index, node.Name)
		}
	})
	if n.IsSelf(node) {
		n.Spawn(joinAttempt{n, index}.run)
	}
}

// NodeDown implements StateMachine.
func (sm *stateMachine) NodeDown(index uint64, node membership.Node, adopter string) {
	n := (*clusterNode)(sm)
	if n.IsSelf(node) {
		n.onEvicted()
	}
	n.Forwarder.Rerouting().ChangeMembers(func() {
		n.State().Leave(index, node.Name)
		n.applyFailure(index, node.Name, adopter)
	})
	n.HandledBatches().Forget(node.Name)
	if n.IsUp() {
		n.Spawn(func() {
			// While a restarted node replays the log, wills seem to be waiting that were
			// published long ago.
			if n.AwaitServing(n.Context()) == nil {
				n.publishPendingWills()
			}
		})
	}
}

// onEvicted ends the service for all clients, after the cluster has removed this node. Other nodes
// have inherited the sessions, or this node inherits them itself when it comes back.
func (n *clusterNode) onEvicted() {
	n.Evicted()
	// This comes before the connections end, because this node may no longer hand on the messages
	// that their clients have not acknowledged.
	n.MarkAllEvicted()
	n.b.RedirectAll("this node was separated from its cluster")
	n.failovers.add(&failover{discard: true})
}

// ServingChanged implements StateMachine.
func (sm *stateMachine) ServingChanged(serving bool) {
	n := (*clusterNode)(sm)
	if serving {
		n.Log().Info("serving clients", "node", n.Name())
	} else if n.b.Running() == nil {
		n.Log().Warn("not serving clients: no lease from the cluster's leader", "node", n.Name())
	}
	n.LeaseChanged(serving)
}

// The kinds of records that this package adds to a snapshot.
const (
	snapRetained byte = iota + 1
	snapBan
	_ // no longer used
	_
	snapMirrorIndex // see MirrorWriter.index
)

// Snapshot implements StateMachine.
func (sm *stateMachine) Snapshot() (func(io.Writer) error, error) {
	var records [][]byte
	for _, m := range sm.b.RetainedStore().All {
		records = append(records, record.AppendMessage([]byte{snapRetained}, m))
	}
	for _, ban := range sm.b.BanList().Snapshot() {
		records = append(records, admission.AppendBan([]byte{snapBan}, &ban))
	}
	records = append(records, codec.AppendUint([]byte{snapMirrorIndex}, sm.Mirror().LastIndex()))
	return sm.State().Snapshot(records), nil
}

// Restore implements StateMachine.
func (sm *stateMachine) Restore(src io.Reader) error {
	n := (*clusterNode)(sm)
	if n.IsUp() {
		// While the state is being replaced, no message may be routed, and sessions may exist
		// here that the new state does not have. So this node drops them. The Replicator then
		// announces the node again, and it inherits its sessions as after a restart.
		n.onEvicted()
	}
	// The snapshot does not tell who has had the messages that this node was sending; see isOver.
	n.ForgetJoinIndex()
	n.Mirror().Pause()
	n.b.RetainedStore().Clear()
	n.b.BanList().Clear()
	n.remote.Reset()
	if err := n.State().Restore(src, n.restoreRecord); err != nil {
		return err
	}
	n.AppliedCommands().Notify()
	n.Mirror().CheckRole()
	n.b.DisconnectAllBanned()
	return nil
}

func (n *clusterNode) restoreRecord(r *codec.Reader) error {
	switch r.Byte() {
	case snapRetained:
		if m := record.ReadMessage(r); r.Err() == nil {
			n.b.RetainedStore().Restore(m, n.State().CreatorOf(m.Publisher).Tenant)
		}
	case snapBan:
		if ban := admission.ReadBan(r); r.Err() == nil {
			n.b.BanList().Put(ban)
		}
	case snapMirrorIndex:
		n.Mirror().Advance(r.Uint())
	}
	return r.Err()
}

// stateObserver is the node as package fsm sees it. Its methods are called for changes of the State.
type stateObserver clusterNode

var _ fsm.Node = (*stateObserver)(nil)

// ClientClaimed implements fsm.Node.
func (f *stateObserver) ClientClaimed(node, clientID string, cleanStart bool) {
	if n := (*clusterNode)(f); node != n.Name() {
		n.FenceClient(clientID, cleanStart)
	}
}

// WillClaimed implements fsm.Node.
func (f *stateObserver) WillClaimed(node, clientID string, epoch uint64, due bool) {
	if n := (*clusterNode)(f); node == n.Name() && n.IsUp() {
		n.clientReturned(clientID, epoch, due)
	}
}

// WillsChanged implements fsm.Node.
func (f *stateObserver) WillsChanged(index uint64, clientID string) {
	f.Mirror().Apply(func() []kv.Op {
		op := kv.Op{Space: kv.SpaceClientWills, Key: []byte(clientID)}
		op.Value = f.Mirror().Wills(clientID)
		return []kv.Op{op}
	})
	f.Mirror().Advance(index)
}

// SessionMoved implements fsm.Node.
func (f *stateObserver) SessionMoved(clientID, from, _ string) {
	if n := (*clusterNode)(f); from == n.Name() {
		n.DropTransferred(clientID)
	}
}

// SessionTook implements fsm.Node.
func (f *stateObserver) SessionTook(clientID string, e *core.Entry) {
	f.Forwarder.Unacked().Taken(clientID, e)
}

// SessionLacks implements fsm.Node.
func (f *stateObserver) SessionLacks(clientID string, behind uint64) {
	f.Forwarder.Unacked().Truncate(clientID, behind)
}

// StoreChanged implements fsm.Node.
func (f *stateObserver) StoreChanged() { f.Mirror().CheckRole() }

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
		first = f.State().Delivered.TakeAgreed(m.Publisher, o, to)
		over := f.State().ForgetIfOver(m.Publisher, o)
		first = first && !(over && o.Again != 0)
	}
	if first {
		tenant := f.b.TenantOfPublisher(m.Publisher)
		f.Mirror().Apply(func() []kv.Op {
			f.b.RetainedStore().Set(m, tenant)
			return []kv.Op{retain.OpFor(m)}
		})
	}
	f.Mirror().Advance(index)
	return index
}

// Ban implements fsm.Node.
func (f *stateObserver) Ban(index uint64, r *codec.Reader) any {
	defer f.Mirror().Advance(index)
	return f.b.ApplyBanCommand(r)
}

// What this node does when a node joins or is lost. Package fsm decides who inherits what.

// applyFailure applies the log entry that removes a lost node: its sessions and routes become those of
// its heirs. The caller holds n.rerouting.steps.
func (n *clusterNode) applyFailure(step uint64, lost, adopter string) {
	estate := n.State().PlanFailover(lost, adopter)
	if lost != n.Name() {
		sent := n.Forwarder.Rerouting().Begin(lost, estate.Candidates())
		defer n.Spawn(func() { n.Forwarder.Rerouting().Collect(lost, sent, lost == adopter) })
	}
	// Messages that are routed before this are marked with an earlier log index.
	n.BeginChange(step)
	n.State().ReassignSessions(step, estate, n.Name())
	if mine, isHeir := estate.Routes[n.Name()]; isHeir && n.IsUp() {
		begun := make(chan struct{})
		defer close(begun)
		filters := slices.Collect(maps.Keys(mine))
		n.failovers.add(&failover{
			index: step, failed: lost, sessions: estate.Sessions, filters: filters, begun: begun,
			term: n.Term(),
		})
		if lost != adopter {
			n.remote.hold(step, n.Name(), filters)
		}
	}
	n.State().ReassignRoutes(estate)
	n.finishChange(step)
}

// applyRejoin applies the log entry with which a lost node comes back. The node adopts the sessions
// that are still its own because there was no heir. The caller holds n.rerouting.steps.
func (n *clusterNode) applyRejoin(step uint64, node string) {
	estate := n.State().PlanRejoin(node)
	n.State().ReassignSessions(step, estate, n.Name())
	if len(estate.Sessions) > 0 && n.IsUp() {
		begun := make(chan struct{})
		defer close(begun)
		n.failovers.add(&failover{
			index: step, failed: node, sessions: estate.Sessions, begun: begun,
			term:    n.Term(),
			filters: slices.Collect(maps.Keys(estate.Routes[node])),
		})
	}
	n.finishChange(step)
}

// finishChange completes a log entry with which a node has joined or was lost.
func (n *clusterNode) finishChange(index uint64) {
	n.Mirror().CheckRole()
	n.failovers.advance(index)
	n.Forwarder.ForgetIdlePeers()
}

// LocksChanged implements fsm.Node.
func (f *stateObserver) LocksChanged(index uint64, messages []fsm.Digest) {
	if f.SharedWriter() == nil {
		return
	}
	f.Mirror().Apply(func() (ops []kv.Op) {
		for _, m := range messages {
			key := m[:]
			ops = append(ops, kv.Op{Space: kv.SpaceDeliveryLocks, Key: key, Value: f.Mirror().DeliveryLock(string(key))})
		}
		return ops
	})
	f.Mirror().Advance(index)
}

// LocksAged implements fsm.Node. It withdraws the copies that have lost while their clients were
// away, before their awards are forgotten.
func (f *stateObserver) LocksAged() {
	if !f.IsUp() {
		return
	}
	f.Spawn(f.DropAllLockedElsewhere)
}
