package node

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/retain"
	"github.com/shoalmq/shoal/internal/broker/tables"
	"github.com/shoalmq/shoal/internal/migrate"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// stateMachine is the node as its Replicator sees it. Package fsm applies commands to the
// replicated state. This file does what follows from that on this node.
type stateMachine clusterNode

var _ membership.StateMachine = (*stateMachine)(nil)

// Apply implements StateMachine. It never skips a command: if it cannot read one, the node halts.
func (sm *stateMachine) Apply(index uint64, node string, cmd []byte) any {
	n := (*clusterNode)(sm)
	index += n.indexBase()
	defer n.AppliedCommands().Notify()
	if n.halted.Load() {
		return errHalted
	}
	if n.migration.isPending() && n.applyBeforeMigration(index, node, cmd) {
		return nil
	}
	result := n.State().Apply(index, node, cmd)
	if n.spool != nil {
		n.spool.Applied()
	}
	if err, _ := result.(error); errors.Is(err, fsm.ErrSpool) {
		n.halt(index, node, err)
	} else if fsm.IsUnreadable(err) && !n.migration.wroteFirstFormat(node) {
		n.halt(index, node, fmt.Errorf("a later version wrote it, or it is damaged (%w): start the "+
			"version that the other nodes run, or start this node with an empty directory", err))
	}
	return result
}

var errHalted = errors.New("shoal: this node has met an entry of the log that it cannot read")

// halt ends the service permanently, because the state of this node would differ from that of the
// others. It is called on Apply's goroutine, with the entry and the node that proposed it.
func (n *clusterNode) halt(index uint64, from string, why error) {
	if n.halted.Swap(true) {
		return
	}
	n.Log().Error("this node cannot apply an entry of the replicated log, and serves no clients",
		"node", n.Name(), "index", index, "from", from, "error", why)
	if errors.Is(why, fsm.ErrSpool) {
		n.Halt("the backlog of this node is damaged or cannot be read" + errs.RestartNode)
	} else {
		n.Halt("this node cannot apply an entry of the replicated log; its own log says what to do")
	}
	n.onEvicted()
	close(n.haltedSignal)
}

// leaveWhenHalted closes the Replicator after halt, so that other nodes do not wait for this one.
func (n *clusterNode) leaveWhenHalted() {
	select {
	case <-n.haltedSignal:
		_ = n.Replicator().Close() // Stop closes it again, and returns the error
	case <-n.Context().Done():
	}
}

// Admits implements StateMachine.
func (sm *stateMachine) Admits(node membership.Node) error {
	if sm.migration.isPending() {
		return nil // the migration checks the members
	}
	required := sm.State().Store().Sessions
	own := node.Attributes[membership.AttributeSessions]
	if required == "" || own == required {
		return nil
	}
	if isFirstRelease(node) {
		return fmt.Errorf("shoal: node %s runs release %s, and this cluster has a later format: "+
			"start it with the version of the others",
			node.Name, migrate.FirstRelease)
	}
	remedy := "start it without {WithStorage}"
	if required == membership.SessionsInStore {
		remedy = "start it with {WithStorage} of the store that the others share"
	}
	return fmt.Errorf("shoal: node %s keeps sessions in a %s, and this cluster keeps them in "+
		"a %s: %s",
		node.Name, own, required, setting.Sprintf(sm.Log(), remedy))
}

// NodeUp implements StateMachine.
func (sm *stateMachine) NodeUp(index uint64, node membership.Node) {
	n := (*clusterNode)(sm)
	if n.halted.Load() {
		return
	}
	index += n.indexBase()
	n.migration.nodeUp(node, n.State().Store().Sessions == "")
	joins := n.IsSelf(node) && !n.migration.isPending()
	if joins {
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
	n.MemberChanged(node.Name)
	if joins {
		n.Spawn(joinAttempt{n, index}.run)
		if n.storeLease != nil {
			syncx.Notify(n.storeLease.wake)
		}
	} else if n.IsSelf(node) {
		n.Spawn(n.proposeMigration)
	}
}

// NodeDown implements StateMachine.
func (sm *stateMachine) NodeDown(index uint64, node membership.Node, successor string) {
	n := (*clusterNode)(sm)
	if n.halted.Load() {
		return
	}
	index += n.indexBase()
	n.migration.nodeDown(node.Name, successor)
	if n.IsSelf(node) {
		n.onEvicted()
	}
	n.Forwarder.Rerouting().ChangeMembers(func() {
		n.State().Leave(index, node.Name)
		n.applyFailure(index, node.Name, successor)
	})
	n.HandledBatches().Forget(node.Name)
	n.MemberChanged(node.Name)
	if n.IsUp() {
		// While a restarted node replays the log, wills seem to be waiting that were published long
		// ago.
		n.whenServing(n.publishPendingWills)
	}
}

// onEvicted disconnects all clients and drops their sessions, after the cluster has evicted this
// node. Its successors now own the sessions, or this node restores them itself when it rejoins.
func (n *clusterNode) onEvicted() {
	n.Evicted()
	if n.storeLease != nil {
		n.storeLease.gate.Forget()
	}
	// This comes before the connections end, because this node may no longer redeliver the messages
	// that their clients have not acknowledged.
	n.MarkAllEvicted()
	n.ForgetBroadcasts()
	n.b.RedirectAll("this node was separated from its cluster")
	n.failovers.add(&failover{discard: true, term: n.Term()})
}

// ServingChanged implements StateMachine.
func (sm *stateMachine) ServingChanged(serving bool) {
	n := (*clusterNode)(sm)
	switch {
	case serving:
		n.logServing()
	case n.b.Running() != nil:
	case n.IsWitness():
		n.Log().Warn("this witness has no contact with the cluster's leader", "node", n.Name())
	default:
		n.Log().Warn("not serving clients: no lease from the cluster's leader", "node", n.Name())
	}
	n.LeaseChanged(serving)
	if serving && n.storeLease != nil {
		syncx.Notify(n.storeLease.wake)
	}
}

// logServing is called when this node has a lease.
func (n *clusterNode) logServing() {
	switch {
	case n.migration.isPending() || n.halted.Load():
	case n.IsWitness():
		n.Log().Info("this witness has caught up with its cluster", "node", n.Name())
	default:
		n.Log().Info("serving clients", "node", n.Name(),
			"addresses", fmt.Sprint(n.b.Listeners().Addrs()))
	}
}

// The kinds of records that this package adds to a snapshot.
const (
	snapRetained byte = iota + 1
	snapBan
	_ // no longer used
	_
	snapMirrorIndex // see persist.Mirror.LastIndex
	snapTable       // a record of a table; from level 4 on
)

// Snapshot implements StateMachine.
func (sm *stateMachine) Snapshot() (func(io.Writer) error, error) {
	// A snapshot would replace entries of the log whose data it does not have.
	if sm.halted.Load() {
		return nil, errHalted
	}
	if sm.migration.isPending() {
		return nil, errMigrating
	}
	// There may be millions of retained messages and records of tables, so they are encoded later.
	retained := sm.b.RetainedStore().Snapshot(snapRetained)
	var records [][]byte
	for _, ban := range sm.b.BanList().Snapshot() {
		records = append(records, bans.Append([]byte{snapBan}, &ban))
	}
	records = append(records, codec.AppendUint([]byte{snapMirrorIndex}, sm.Mirror().LastIndex()))
	if sm.spool != nil {
		sm.spool.BeforeSnapshot()
	}
	ofTables := sm.b.Tables().All()
	return sm.State().Snapshot(func(yield func([]byte) bool) {
		for b := range retained {
			if !yield(b) {
				return
			}
		}
		for _, b := range records {
			if !yield(b) {
				return
			}
		}
		for _, r := range ofTables {
			if !yield(r.Append([]byte{snapTable})) {
				return
			}
		}
	}), nil
}

// Restore implements StateMachine.
func (sm *stateMachine) Restore(src io.Reader) error {
	n := (*clusterNode)(sm)
	if n.IsUp() {
		// While the state is being replaced, no message may be routed, and sessions may exist
		// here that the new state does not have. So this node drops them. The Replicator then
		// announces the node again, and it restores its sessions as after a restart.
		n.onEvicted()
	}
	n.clearReplicated()
	in := bufio.NewReader(src)
	if migrate.IsFirstSnapshot(in) {
		state, err := migrate.RestoreFirstLog(in)
		n.State().Reset(0, 0)
		n.migration.restore(state)
		return err
	}
	n.migration.restore(nil)
	if n.spool != nil {
		n.spool.BeforeRestore(in)
	}
	restored := new(table.State) // apart, so that no reader sees half of a table
	each := func(r *codec.Reader) error { return n.restoreRecord(r, restored) }
	if err := n.State().Restore(in, each); err != nil {
		return err
	}
	n.b.Tables().Replace(restored)
	n.b.LoadClock()
	n.AppliedCommands().Notify()
	n.Mirror().CheckRole()
	n.b.DisconnectAllBanned()
	return nil
}

// clearReplicated discards what this node has derived from the replicated state, which is about
// to be replaced.
func (n *clusterNode) clearReplicated() {
	// The new state does not tell who has received the messages that this node was sending; see
	// Forwarder.isFromEarlierTerm.
	n.ForgetJoinIndex()
	n.Mirror().Pause()
	n.b.RetainedStore().Clear()
	n.b.BanList().Clear()
	n.remote.Reset()
	n.State().ForgetRoutes()
}

func (n *clusterNode) restoreRecord(r *codec.Reader, restored *table.State) error {
	switch r.Byte() {
	case snapRetained:
		var m core.Message
		record.ViewMessage(r, &m)
		if r.Err() == nil {
			n.b.RetainedStore().Restore(&m)
		}
	case snapBan:
		ban := bans.Read(r)
		if r.Err() == nil {
			n.b.BanList().Put(ban)
		}
	case snapTable:
		stored := table.ReadRecord(r)
		if r.Err() == nil {
			restored.Restore(stored)
		}
	case snapMirrorIndex:
		n.Mirror().Advance(r.Uint())
	}
	return r.Err()
}

// stateObserver is the node as package fsm sees it. Its methods are called for changes of the
// State.
type stateObserver clusterNode

var _ fsm.Node = (*stateObserver)(nil)

// ClientClaimed implements fsm.Node.
func (ob *stateObserver) ClientClaimed(node, clientID string, cleanStart bool) {
	n := (*clusterNode)(ob)
	if node != n.Name() {
		n.FenceClient(clientID, cleanStart)
	}
	if naming.IsReserved(clientID) {
		n.b.ReservedIDs().SessionBegan()
	}
}

// ClaimWithdrawn implements fsm.Node.
func (ob *stateObserver) ClaimWithdrawn(owner, clientID string) {
	n := (*clusterNode)(ob)
	if owner == n.Name() && n.IsUp() && !n.b.Sessions().Has(clientID) {
		n.Spawn(func() { n.repeatRelease(clientID) })
	}
}

// WillClaimed implements fsm.Node.
func (ob *stateObserver) WillClaimed(node, clientID string, epoch uint64, due bool) {
	if n := (*clusterNode)(ob); node == n.Name() && n.IsUp() {
		n.clientReturned(clientID, epoch, due)
	}
}

// WillsChanged implements fsm.Node.
func (ob *stateObserver) WillsChanged(index uint64, clientID string) {
	ob.Mirror().Apply(func() []kv.Op {
		op := kv.Op{Space: kv.SpaceClientWills, Key: []byte(clientID)}
		op.Value = ob.Mirror().Wills(clientID)
		return []kv.Op{op}
	})
	ob.Mirror().Advance(index)
}

// SessionMoved implements fsm.Node.
func (ob *stateObserver) SessionMoved(clientID, from, _ string) {
	if n := (*clusterNode)(ob); from == n.Name() {
		n.DropTransferred(clientID)
	}
}

// SessionTook implements fsm.Node.
func (ob *stateObserver) SessionTook(clientID string, e *core.Entry) {
	ob.Forwarder.Unacked().Taken(clientID, e)
}

// SessionLacks implements fsm.Node.
func (ob *stateObserver) SessionLacks(clientID string, after uint64) {
	ob.Forwarder.Unacked().Truncate(clientID, after)
}

// StoreChanged implements fsm.Node.
func (ob *stateObserver) StoreChanged() {
	n := (*clusterNode)(ob)
	// A replica that joins later takes a smaller index for one of the cluster that it has left.
	if base := n.indexBase(); n.State().Store().Raised != 0 && n.Mirror().LastIndex() < base {
		n.Mirror().Advance(base)
	}
	n.Mirror().CheckRole()
	if n.storeLease != nil {
		syncx.Notify(n.storeLease.wake)
	}
}

// Retain implements fsm.Node. All nodes have the retained messages in memory, in the same order
// (guarantee 6). After a restart, nodes get them from the replicated log, or from the store that
// all nodes share, into which one of them writes them (persist.Mirror).
func (ob *stateObserver) Retain(index uint64, r *codec.Reader) any {
	m := record.ReadMessage(r)
	if r.Err() != nil {
		return r.Err()
	}
	to := dedup.Recipient{Kind: dedup.Retained, Name: m.TopicName}
	first := true
	if o := m.Origin; o != nil {
		// A message that is published again must not be retained again, because a newer one may
		// have replaced it.
		first = ob.State().Delivered.TakeAgreed(m.Publisher, o, to)
		over := ob.State().ForgetIfOver(m.Publisher, o)
		first = first && !(over && o.Again != 0)
	}
	if first {
		ob.lateWills.observe(m)
		ob.Mirror().Apply(func() []kv.Op {
			ob.b.RetainedStore().Set(m)
			return []kv.Op{retain.OpFor(m)}
		})
	}
	ob.Mirror().Advance(index)
	return index
}

// Ban implements fsm.Node.
func (ob *stateObserver) Ban(index uint64, r *codec.Reader) any {
	defer ob.Mirror().Advance(index)
	return ob.b.Bans().ApplyCommand(r)
}

// Table implements fsm.Node.
func (ob *stateObserver) Table(index uint64, r *codec.Reader) any {
	return tables.Apply(ob.b, index, r)
}

// applyFailure applies the log entry that evicts a failed node: its sessions and routes go to its
// successors, as package fsm decides. It runs within Rerouting.ChangeMembers.
func (n *clusterNode) applyFailure(index uint64, failed, successor string) {
	n.b.Tenants().ForgetQueuesOf(failed)
	plan := n.State().PlanFailover(failed, successor)
	plan.Level = n.LevelOfLog()
	if failed != n.Name() {
		sent := n.Forwarder.Rerouting().Begin(failed, plan.Candidates())
		defer n.Spawn(func() { n.Forwarder.Rerouting().Collect(failed, sent, failed == successor) })
	}
	// Messages that are routed before this are marked with an earlier log index.
	n.BeginChange(index)
	n.reassignSessions(index, plan)
	if mine, isSuccessor := plan.Routes[n.Name()]; isSuccessor && n.IsUp() {
		begun := make(chan struct{})
		defer close(begun)
		filters := slices.Collect(maps.Keys(mine))
		n.failovers.add(&failover{
			index: index, failed: failed, sessions: plan.Sessions, filters: filters, begun: begun,
			adoption: n.adoptions.begin(index, plan), term: n.Term(),
		})
		if failed != successor {
			n.remote.hold(index, n.Name(), filters)
		}
		if failed != successor && plan.HasAbsent {
			n.remote.holdInherited(index)
		}
	}
	n.State().ReassignRoutes(plan)
	n.finishChange(index)
}

// applyRejoin applies the log entry with which a failed node rejoins. The node restores the
// sessions that it still owns because there was no successor. It runs within
// Rerouting.ChangeMembers.
func (n *clusterNode) applyRejoin(index uint64, node string) {
	plan := n.State().PlanRejoin(node)
	n.reassignSessions(index, plan)
	if (len(plan.Sessions) > 0 || plan.HasAbsent) && n.IsUp() {
		begun := make(chan struct{})
		defer close(begun)
		n.failovers.add(&failover{
			index: index, failed: node, sessions: plan.Sessions, begun: begun,
			adoption: n.adoptions.begin(index, plan), term: n.Term(),
			filters: slices.Collect(maps.Keys(plan.Routes[node])),
		})
	}
	n.finishChange(index)
}

// reassignSessions gives the sessions and broadcasts of a failed node to its successors.
func (n *clusterNode) reassignSessions(index uint64, plan *fsm.FailoverPlan) {
	n.State().ReassignSessions(index, plan, n.Name())
	n.InheritBroadcasts(index)
	if sweep := plan.Sweep; sweep != nil {
		n.Spawn(func() { sweep(n.Context()) })
	}
}

// finishChange completes a log entry with which a node has joined or was evicted.
func (n *clusterNode) finishChange(index uint64) {
	n.Mirror().CheckRole()
	n.failovers.advance(index)
	n.Forwarder.ForgetIdlePeers()
}

// LocksChanged implements fsm.Node.
func (ob *stateObserver) LocksChanged(index uint64, messages []fsm.Digest) {
	if ob.SharedWriter() == nil {
		if ob.IsWitness() { // its snapshots may reach nodes that share a store
			ob.Mirror().Advance(index)
		}
		return
	}
	ob.Mirror().Apply(func() (ops []kv.Op) {
		for _, m := range messages {
			key := m[:]
			ops = append(ops, kv.Op{
				Space: kv.SpaceDeliveryLocks, Key: key,
				Value: ob.Mirror().DeliveryLock(string(key)),
			})
		}
		return ops
	})
	ob.Mirror().Advance(index)
}

// LocksAged implements fsm.Node. Sessions of disconnected clients may have copies of messages that
// are locked elsewhere. It withdraws these before the locks are forgotten.
func (ob *stateObserver) LocksAged() {
	if !ob.IsUp() {
		return
	}
	ob.Spawn(ob.DropAllLockedElsewhere)
}
