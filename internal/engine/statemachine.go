package engine

import (
	"fmt"
	"io"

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
	defer sm.applied.stir()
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
	n.rerouting.changeMembers(func() {
		if n.state.Enter(node.Name, fsm.Member{Since: index, Reference: node.ServerReference}) {
			n.inherit(index, node.Name, node.Name) // from its earlier incarnation
		} else {
			n.rejoin(index, node.Name)
		}
	})
	if n.isSelf(node) {
		n.spawn(joining{n, index}.run)
	}
}

// NodeDown implements StateMachine.
func (sm *stateMachine) NodeDown(index uint64, node Node, adopter string) {
	n := (*clusterNode)(sm)
	if n.isSelf(node) {
		n.givenUp()
	}
	n.rerouting.changeMembers(func() {
		n.state.Leave(index, node.Name)
		n.inherit(index, node.Name, adopter)
	})
	n.handled.forget(node.Name)
	if n.isUp() {
		n.spawn(func() {
			// While a restarted node replays the log, wills seem to be waiting that were
			// published long ago.
			if n.awaitServing(n.life) == nil {
				n.publishOrphans()
			}
		})
	}
}

// givenUp ends the service for all clients, after the cluster has removed this node. Other nodes
// have inherited the sessions, or this node inherits them itself when it comes back.
func (n *clusterNode) givenUp() {
	n.evicted()
	// This comes before the connections end, because this node may no longer hand on the messages
	// that their clients have not acknowledged.
	n.disownAll()
	n.b.redirectAll("this node was separated from its cluster")
	n.adoptions.add(&adoption{discard: true})
}

// isSelf reports whether node is the present process. The log may also have earlier runs of this
// node.
func (n *member) isSelf(node Node) bool {
	return node.Name == n.self.Name &&
		node.Attributes[AttributeRun] == n.self.Attributes[AttributeRun]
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
	snapKept // see keeper.index
)

// Snapshot implements StateMachine.
func (sm *stateMachine) Snapshot() (func(io.Writer) error, error) {
	var records [][]byte
	for _, m := range sm.b.retained.all {
		records = append(records, record.AppendMessage([]byte{snapRetained}, m))
	}
	for _, ban := range sm.b.bans.whole() {
		records = append(records, appendBan([]byte{snapBan}, &ban))
	}
	records = append(records, codec.AppendUint([]byte{snapKept}, sm.keeper.reached()))
	return sm.state.Snapshot(records), nil
}

// Restore implements StateMachine.
func (sm *stateMachine) Restore(src io.Reader) error {
	n := (*clusterNode)(sm)
	if n.isUp() {
		// While the state is being replaced, no message may be routed, and sessions may exist
		// here that the new state does not have. So this node drops them. The Replicator then
		// announces the node again, and it inherits its sessions as after a restart.
		n.givenUp()
	}
	// The snapshot does not tell who has had the messages that this node was sending; see isOver.
	n.forgetJoinIndex()
	n.keeper.pause()
	n.b.retained.clear()
	n.b.bans.clear()
	n.remote.reset()
	if err := n.state.Restore(src, n.restoreRecord); err != nil {
		return err
	}
	n.applied.stir()
	n.keeper.turn()
	n.b.disconnectAllBanned()
	return nil
}

func (n *clusterNode) restoreRecord(r *codec.Reader) error {
	switch r.Byte() {
	case snapRetained:
		if m := record.ReadMessage(r); r.Err() == nil {
			n.b.retained.restore(m, n.state.CreatorOf(m.Publisher).Tenant)
		}
	case snapBan:
		if ban := readBan(r); r.Err() == nil {
			n.b.bans.put(ban)
		}
	case snapKept:
		n.keeper.reach(r.Uint())
	}
	return r.Err()
}

// follower is the node as package fsm sees it. Its methods are called for changes of the State.
type follower clusterNode

var _ fsm.Node = (*follower)(nil)

// ClientClaimed implements fsm.Node.
func (f *follower) ClientClaimed(node, clientID string, cleanStart bool) {
	if n := (*clusterNode)(f); node != n.name() {
		n.fence(clientID, cleanStart)
	}
}

// WillClaimed implements fsm.Node.
func (f *follower) WillClaimed(node, clientID string, epoch uint64, due bool) {
	if n := (*clusterNode)(f); node == n.name() && n.isUp() {
		n.reclaimed(clientID, epoch, due)
	}
}

// WillsChanged implements fsm.Node.
func (f *follower) WillsChanged(index uint64, clientID string) {
	f.keeper.keep(func() []Op {
		op := Op{Space: spaceClientWills, Key: []byte(clientID)}
		op.Value = f.keeper.wills(clientID)
		return []Op{op}
	})
	f.keeper.reach(index)
}

// SessionMoved implements fsm.Node.
func (f *follower) SessionMoved(clientID, from, _ string) {
	if n := (*clusterNode)(f); from == n.name() {
		n.handedOver(clientID)
	}
}

// SessionTook implements fsm.Node.
func (f *follower) SessionTook(clientID string, e *core.Entry) {
	f.unaccepted.taken(clientID, e)
}

// SessionLacks implements fsm.Node.
func (f *follower) SessionLacks(clientID string, behind uint64) {
	f.unaccepted.lacks(clientID, behind)
}

// StoreChanged implements fsm.Node.
func (f *follower) StoreChanged() { f.keeper.turn() }

// Retain implements fsm.Node. All nodes have the retained messages in memory, in the same order
// (guarantee 6). After a restart, nodes get them from the replicated log, or from the store that
// all nodes share, into which one of them writes them (keeper.go).
func (f *follower) Retain(index uint64, r *codec.Reader) any {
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
		f.keeper.keep(func() []Op {
			f.b.retained.set(m, tenant)
			return []Op{retainedOp(m)}
		})
	}
	f.keeper.reach(index)
	return index
}

// Ban implements fsm.Node.
func (f *follower) Ban(index uint64, r *codec.Reader) any {
	defer f.keeper.reach(index)
	return f.b.applyBanCommand(r)
}
