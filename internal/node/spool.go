package node

import (
	"bufio"
	"context"
	"io"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// If the sessions are in the replicated log and the node has a disk, their backlogs are on that
// disk (package sessionkv). A session of the engine then keeps only a window of its queue, and
// reads the rest from the replicated state, as any other node could.

// Spooler is the part of the state machine for a Replicator that offers space on its
// disk. raftlog.Spooler has the documentation.
type Spooler interface {
	UseSpool(store kv.Storage, damaged func(error)) error
	ExpandSnapshot(snapshot *bufio.Reader) (growth int64, write func(io.Writer) error)
	UseRoomFile(limits.CapacityFile)
	SnapshotStored()
	WantsSnapshot() bool
	SpooledBytes() int64
}

var _ Spooler = (*stateMachine)(nil)

// UseRoomFile implements Spooler.
func (sm *stateMachine) UseRoomFile(f limits.CapacityFile) { sm.b.UseRoomFile(f) }

// UseSpool implements Spooler.
func (sm *stateMachine) UseSpool(store kv.Storage, damaged func(error)) (err error) {
	if sm.SharedWriter() != nil {
		return nil
	}
	sm.disks.own, _ = store.(kv.RoomTeller)
	sm.spool, err = sessionkv.NewSpool(sm.Context(), sessionkv.SpoolConfig{
		State: sm.State(), Store: store, RoundBytes: sm.b.SpoolRoundBytes(), Now: sm.b.Nano,
		Serving: sm.Replicator().Serving,
		Damaged: damaged, Logger: sm.Log(),
	})
	return err
}

// ExpandSnapshot implements Spooler.
func (sm *stateMachine) ExpandSnapshot(snapshot *bufio.Reader) (int64, func(io.Writer) error) {
	if sm.spool == nil {
		return 0, nil
	}
	return sm.spool.ExpandSnapshot(snapshot)
}

// SnapshotStored implements Spooler.
func (sm *stateMachine) SnapshotStored() {
	if sm.spool != nil {
		sm.spool.SnapshotStored()
	}
}

// WantsSnapshot implements Spooler.
func (sm *stateMachine) WantsSnapshot() bool { return sm.spool != nil && sm.spool.WantsSnapshot() }

// SpooledBytes implements Spooler.
func (sm *stateMachine) SpooledBytes() int64 {
	needed, _ := sm.State().SpooledBytes()
	return needed
}

// logPages is the engine.PagedStore for sessions in the replicated log. A node without a disk pages
// nothing out, but may get a session from a node that has.
type logPages struct{ n *clusterNode }

func (p logPages) Pages() bool { return p.n.spool != nil }

func (p logPages) AfterCommit(_ string, a *ack.Pending) {
	p.n.logStore.Enqueue(a, ack.DurabilityQuorum)
}

func (p logPages) ReadPage(_ context.Context, page sessionkv.Page,
) (entries []core.Entry, through uint64, err error) {
	through = page.Through
	size := 0
	within := fsm.Range{From: page.From, Through: page.Through}
	err = p.n.State().EachEntry(p.n.Name(), page.ClientID, within, func(e core.Entry) bool {
		entries = append(entries, e)
		size += e.Msg.Cost()
		if page.IsFull(len(entries), size) {
			through = e.Seq
		}
		return through != e.Seq
	})
	return entries, through, err
}

// readBacklog completes a session of this node with what is on the disk.
func (n *clusterNode) readBacklog(in *engine.FailoverSession) error {
	return n.State().ReadBacklog(n.Name(), in, n.b.RestoresWhole(in.ClientID))
}
