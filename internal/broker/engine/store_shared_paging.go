package engine

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/spool"
)

// With a shared store that is paged, the entries of a backlog stay where they were written, in the
// Space of their session, whichever node has it. The backlog record describes them, so that a
// successor need not read them. It is written after entries have left memory, and before any change
// of those that have come back. So the entries that it describes are always in the store and
// unsent.

// sharedPages is the PagedStore of a node whose cluster shares a store.
type sharedPages struct{ cl *Cluster }

// pageSharedStore keeps backlogs in the shared store, if there is one that allows it.
func (cl *Cluster) pageSharedStore() {
	if cl.sharedWriter == nil {
		return
	}
	if store, ok := cl.sharedWriter.Store().(kv.PagedStorage); ok && store.Paged() {
		cl.b.UsePaging(sharedPages{cl})
	}
}

func (sharedPages) Pages() bool { return true }

// keptSharedBytes is the size of a node's queues up to which it keeps all of them in memory, so
// that it can write them again if the shared store loses its data.
const keptSharedBytes = 32 << 20

// PageSmallSharedBacklogs makes keptSharedBytes 0 for the brokers with a tiny window. Only tests
// set it, so that their short queues take the path of long ones.
var PageSmallSharedBacklogs atomic.Bool

// keepsSharedBacklog reports whether the queue stays in memory for that. The histories of streams
// have as much again, so that a large one does not push the small queues out.
func (s *Session) keepsSharedBacklog() bool {
	b := s.b
	if b.cluster == nil || b.cluster.sharedWriter == nil ||
		b.hasTinyWindow() && PageSmallSharedBacklogs.Load() {
		return false
	}
	used := b.totals.UsedByAll(quota.QueuedBytes)
	if s.isStream() {
		used = b.totals.Streams.Used(quota.QueuedBytes)
	}
	return used < min(keptSharedBytes, 2*int64(memory.LargestMessage(b.MemoryLimit())))
}

func (p sharedPages) AfterCommit(clientID string, a *ack.Pending) {
	p.cl.sharedWriter.EnqueueSettled(a, SessionSpace(clientID))
}

func (p sharedPages) ReadPage(ctx context.Context, page spool.Page) ([]core.Entry, uint64, error) {
	entries, through, err := spool.Read(ctx, p.cl.sharedWriter.Store(), page)
	for i := range entries {
		forgetExchange(&entries[i])
	}
	return entries, through, err
}

// forgetExchange removes from an entry that has left memory what its deduplication record has told
// all nodes. That may have been in an earlier cluster, whose logical times mean nothing here.
func forgetExchange(e *core.Entry) {
	e.Fresh = false
	e.Msg.Origin = nil
}

// largeBody is the size from which a body is stored apart even for a client that keeps up.
const largeBody = 16 << 10

// SharedEntryOp returns the Op that stores an entry in a shared store. The caller holds s.mu.
func (s *Session) SharedEntryOp(e *core.Entry) kv.Op {
	if s.b.pager == nil {
		return EntryOp(s.clientID, e)
	}
	size := len(e.Msg.Payload)
	if size >= largeBody || size >= spool.ShareFrom && (s.conn == nil || s.queue.Blocked()) {
		return spool.EntryOpWithBody(SessionSpace(s.clientID), e)
	}
	return spool.EntryOp(SessionSpace(s.clientID), e)
}

var backlogKey = []byte{'k'}

// backlogOps returns the Op that stores the backlog record, if the session needs one. The caller
// holds s.mu.
func (s *Session) backlogOps() []kv.Op {
	if s.paging == nil {
		return nil
	}
	backlog := &s.paging.backlog
	paged := s.queue.Paged()
	if paged != nil {
		backlog.Settle(paged.Through, s.b.Nano())
	}
	backlog.GroupInDoubt = s.paging.groupInDoubt
	backlog.InDoubt = s.paging.inDoubt
	if backlog.LastPaged == 0 {
		return nil
	}
	return []kv.Op{backlogOp(s.clientID, backlog, paged)}
}

func backlogOp(client string, b *fsm.Backlog, paged *core.Paged) kv.Op {
	value := record.New()
	for _, n := range []uint64{b.LastPaged, b.InDoubt, b.Newer, b.Older, uint64(b.Since)} {
		value = codec.AppendUint(value, n)
	}
	value = codec.AppendBool(value, paged != nil)
	if paged != nil {
		value = record.AppendPaged(value, paged)
	}
	if b.GroupInDoubt != 0 {
		value = codec.AppendUint(value, b.GroupInDoubt)
	}
	return kv.Op{Space: SessionSpace(client), Key: backlogKey, Value: value}
}

// readBacklog reads the backlog record. If it is damaged, the whole queue is read.
func (l *SessionLoader) readBacklog(r *codec.Reader) {
	backlog := fsm.Backlog{
		LastPaged: r.Uint(), InDoubt: r.Uint(), Newer: r.Uint(), Older: r.Uint(),
		Since: int64(r.Uint()),
	}
	var paged *core.Paged
	if r.Bool() {
		read := record.ReadPaged(r)
		paged = &read
	}
	if r.More() {
		backlog.GroupInDoubt = r.Uint()
	}
	if r.Err() == nil {
		l.backlog, l.paged = backlog, paged
		l.Session.Top = max(backlog.LastPaged, backlog.InDoubt)
	}
}

// addEntry adds an entry that was read, with what the backlog record says about it.
func (l *SessionLoader) addEntry(e core.Entry) {
	inDoubt := l.backlog.InDoubt
	if e.IsLockable() {
		inDoubt = l.backlog.GroupInDoubt
	} else if e.Seq <= l.backlog.LastPaged {
		forgetExchange(&e)
	}
	e.PossiblyDelivered = e.PossiblyDelivered || e.State == core.Queued && e.Seq <= inDoubt
	l.Session.Add(e)
}

// WriteBacklog stores which entries are not in memory. The caller holds s.mu.
func (s *Session) WriteBacklog() {
	if !s.NeedsStoring() {
		return
	}
	if ops := s.backlogOps(); ops != nil {
		s.b.cluster.sharedWriter.Write(SessionSpace(s.clientID), s.fence, nil, ops...)
	}
}

var errSkip = errors.New("the next records are left out")

// LoadShared reads a session from the shared store, and leaves its backlog there. It calls each
// after every record, with an error if that is damaged. For reroutableAt, see
// fsm.Backlog.ReroutableAfter.
func (cl *Cluster) LoadShared(ctx context.Context, in *FailoverSession, reroutableAt int64,
	each func(key []byte, damage error),
) (*SessionLoader, error) {
	l := NewSessionLoader()
	whole := cl.b.pager == nil || cl.b.RestoresWhole(in.ClientID)
	var from []byte
	read := func(key, value []byte) error {
		if p := l.paged; p != nil && !whole {
			old := p.Through
			if in.MayGetCopies(p) {
				old = min(old, l.backlog.ReroutableAfter(reroutableAt))
			}
			from = spool.Skip(key, p.From, old)
			if from != nil {
				return errSkip
			}
			if spool.Skip(key, p.From, p.Through) != nil {
				each(key, l.addReroutable(value))
				return nil
			}
		}
		each(key, l.Read(key, value))
		return nil
	}
	err := errSkip
	for errors.Is(err, errSkip) {
		err = cl.sharedWriter.Store().Scan(ctx, SessionSpace(in.ClientID), from, read)
	}
	if whole {
		l.paged = nil
	}
	return l, err
}

// reroutableEntry is what a successor must know of an entry to recognise its message.
type reroutableEntry struct {
	id  MsgID
	seq uint64
	*reroutableKind
}

// reroutableKind is the part that consecutive entries usually have in common.
type reroutableKind struct {
	publisher, share string
	retain           bool
}

func (l *SessionLoader) addReroutable(value []byte) error {
	e, _, err := spool.ReadEntry(value)
	if err != nil {
		return err
	}
	kind := &reroutableKind{e.Msg.Publisher, e.Share, e.Retain}
	if n := len(l.reroutable); n > 0 && *l.reroutable[n-1].reroutableKind == *kind {
		kind = l.reroutable[n-1].reroutableKind
	}
	l.reroutable = append(l.reroutable, reroutableEntry{e.Msg.ID, e.Seq, kind})
	return nil
}

// GiveBacklog tells a session that is being restored about the entries that stay in the store.
func (l *SessionLoader) GiveBacklog(in *FailoverSession) {
	in.Paged, in.Backlog = l.paged, l.backlog
	reroutable := l.reroutable
	in.Reroutable = func(yield func(*core.Entry) bool) {
		e := core.Entry{Msg: new(core.Message)}
		for _, r := range reroutable {
			e.Msg.ID, e.Msg.Publisher = r.id, r.publisher
			e.Seq = r.seq
			e.Share = r.share
			e.Retain = r.retain
			if !yield(&e) {
				return
			}
		}
	}
}
