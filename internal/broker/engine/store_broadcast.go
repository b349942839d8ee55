package engine

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// StoresBroadcasts reports whether the list is stored. Redis does not have it, because a cluster
// that starts on Redis knows nothing of the earlier nodes, and a commit to shards is not atomic.
func (b *Broker) StoresBroadcasts() bool {
	_, mayBeShared := b.cfg.Storage.(kv.FencedStorage)
	return !mayBeShared
}

// broadcastOp returns the Op that deletes a broadcast of a single broker.
func broadcastOp(bc *fanout.Broadcast) kv.Op {
	return kv.Op{Space: kv.SpaceBroadcasts, Key: binary.BigEndian.AppendUint64(nil, bc.Number)}
}

// storeLocally stores a broadcast of a single broker, in the commit of its exchange. The caller
// holds broadcasts.mu.
func (b *Broker) storeLocally(o *openBroadcast) {
	if b.localWriter != nil {
		op := broadcastOp(o.Broadcast)
		op.Value = o.Append(record.New())
		b.localWriter.Write(op)
		b.journal.Await(o.wait, ack.Durability(o.Msg.Durability()))
	}
	b.broadcasts.markStored(o.Msg)
	b.answerBroadcast(o, b.broadcasts.budget.LacksRoom(o.Msg))
}

// readBroadcasts returns the list in the store of a single broker.
func readBroadcasts(ctx context.Context, store kv.Storage) (*fanout.Log, error) {
	list := new(fanout.Log)
	return list, store.Scan(ctx, kv.SpaceBroadcasts, nil, func(_, value []byte) error {
		r, err := record.Open(value)
		if err != nil {
			return err
		}
		list.Add(fanout.Read(r))
		return r.Err()
	})
}

// inherit adds stored broadcasts to the list. The caller holds broadcasts.mu, unless the broker is
// starting.
func (q *broadcasts) inherit(list []*fanout.Broadcast) {
	for _, bc := range list {
		q.list.Add(bc)
		q.markStored(bc.Msg)
		syncx.StoreMax(&q.last, bc.Number)
	}
	q.sizes.reset()
}

// InheritBroadcasts follows each change of the members, before this node restores sessions because
// of it. It is called on Apply's goroutine.
func (cl *Cluster) InheritBroadcasts(index uint64) {
	q := &cl.b.broadcasts
	list, last := cl.State().Broadcasts(cl.Name())
	q.mu.Lock()
	defer q.mu.Unlock()
	q.index = index
	q.indexedAt = time.Now()
	syncx.StoreMax(&q.last, last)
	q.inherit(slices.DeleteFunc(list, func(bc *fanout.Broadcast) bool {
		return bc.FailedAt == 0 || !cl.IsUp()
	}))
	syncx.Notify(q.changed)
}

// ForgetBroadcasts empties the list, after the cluster has evicted this node.
func (cl *Cluster) ForgetBroadcasts() {
	q := &cl.b.broadcasts
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, bc := range q.list.All() {
		q.forgetMessage(bc.Msg)
	}
}

// IsListed is fsm.Encoder.IsListed. A message leaves the list here first, and the replicated state
// only after the changes that are being encoded; see removeBroadcasts.
func (b *Broker) IsListed(m *core.Message) bool {
	q := &b.broadcasts
	q.mu.RLock()
	defer q.mu.RUnlock()
	hasMessage := func(bc *fanout.Broadcast) bool { return bc.Msg == m }
	return q.budget.IsStored(m) && slices.ContainsFunc(q.list.Copies(m.ID), hasMessage)
}

// replicateBroadcasts proposes the open broadcasts, until the broker stops.
func (b *Broker) replicateBroadcasts() {
	q := &b.broadcasts
	for q.toStore.Wait(b.life) {
		// A failover may deliver earlier messages after later ones, so they are stored together.
		var open []*openBroadcast
		for isComplete := false; !isComplete; {
			index := b.cluster.BegunIndex()
			err := b.AwaitSessions(b.life, index)
			open = append(open, q.toStore.Take()...)
			isComplete = err != nil || index == b.cluster.BegunIndex()
		}
		slices.SortStableFunc(open, func(x, y *openBroadcast) int {
			return cmp.Compare(min(y.ReroutedAt, 1), min(x.ReroutedAt, 1))
		})
		b.replicate(open)
	}
	for _, o := range q.toStore.Take() {
		b.closeBroadcast(o, false)
	}
}

// replicate stores broadcasts, after the earlier changes of all sessions.
func (b *Broker) replicate(open []*openBroadcast) {
	b.storePositions()
	var few, many []*openBroadcast
	for _, o := range open {
		// During an adoption, nobody has known how many sessions the message is for.
		if o.adopted != nil && !b.isForManyAbsent(o.Msg) {
			few = append(few, o)
		} else {
			many = append(many, o)
		}
	}
	b.giveToAll(few...)
	err := b.flushSessions()
	for _, o := range many {
		b.cluster.WithinTerm(func() {
			if err != nil || o.evicted() {
				b.wg.Go(func() { b.onReplicated(o, errs.ErrNotReplicated) })
				return
			}
			command := fsm.AddBroadcastCommand(o.Broadcast)
			b.cluster.ProposeWith(ack.Durability(o.Msg.Durability()), command,
				func(_ any, err error) { b.onReplicated(o, err) })
		})
	}
}

func (b *Broker) onReplicated(o *openBroadcast, err error) {
	isStored := err == nil || errors.Is(err, errs.ErrResultUnknown)
	if !isStored {
		o.wait.Fail(packets.ServerUnavailable)
	}
	b.closeBroadcast(o, isStored)
}

// flushSessions is FlushStore, also for the messages that sessions collect while they are read.
func (b *Broker) flushSessions() error {
	if err := b.cluster.node.AwaitReads(b.life); err != nil {
		return err
	}
	return b.FlushStore(b.life)
}

// storePositions gives a stored position to the sessions in Sessions.absent that lack one. They
// were stored before format level 9, or their node has failed before they did.
func (b *Broker) storePositions() {
	q := &b.broadcasts
	count := q.unpositioned.Load()
	if count == q.positioned.Load() || !b.StoresBroadcasts() {
		return
	}
	b.wakeInPortions(func(yield func(string) bool) {
		for id, record := range b.sessions.records.From("") {
			isDone := record != "" && readHead(record).hasPosition || b.sessions.positionOf(id).hasPosition
			if !isDone && !yield(id) {
				return
			}
		}
	}, math.MaxUint64)
	syncx.StoreMax(&q.positioned, count)
}

// removeBroadcasts removes the stored messages for all of whose copies isOver returns true, and
// returns one copy of each. index is broadcasts.index from before the caller has decided that.
func (b *Broker) removeBroadcasts(index uint64, isOver func(*fanout.Broadcast) bool,
) (removed []*fanout.Broadcast) {
	q := &b.broadcasts
	var all []*fanout.Broadcast
	stays := func(bc *fanout.Broadcast) bool { return q.isOpen(bc) || !isOver(bc) }
	q.mu.Lock()
	for _, bc := range q.list.All() {
		copies := q.list.Copies(bc.Msg.ID)
		if q.index == index && q.budget.IsStored(bc.Msg) && !slices.ContainsFunc(copies, stays) {
			all = append(all, copies...)
			removed = append(removed, copies[len(copies)-1])
			q.forgetMessage(bc.Msg)
		}
	}
	q.mu.Unlock()
	switch {
	case len(all) == 0:
	case b.localWriter != nil:
		for _, bc := range all {
			b.localWriter.Write(broadcastOp(bc))
		}
	case b.cluster != nil && b.flushSessions() == nil:
		// After an error, the successors inherit the broadcasts, and remove them.
		b.cluster.ProposeAsMember(fsm.RemoveBroadcastsCommand(index, all), ack.DurabilityQuorum,
			func(any, error) {})
	}
	return removed
}
