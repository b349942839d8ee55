package engine

import (
	"context"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/broker/limits"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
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

// keepsSharedBacklog reports whether a queue stays in memory for that. The histories of streams
// have as much again, so that a large one does not push the small queues out.
func (b *Broker) keepsSharedBacklog(isStream bool) bool {
	if b.cluster == nil || b.cluster.sharedWriter == nil ||
		b.hasTinyWindow() && PageSmallSharedBacklogs.Load() {
		return false
	}
	used := b.totals.UsedByAll(limits.QueuedBytes)
	if isStream {
		used = b.totals.Streams.Used(limits.QueuedBytes)
	}
	return used < min(keptSharedBytes, 2*int64(memory.LargestMessage(b.MemoryLimit())))
}

func (p sharedPages) AfterCommit(clientID string, a *ack.Pending) {
	p.cl.sharedWriter.EnqueueSettled(a, sessionkv.Space(clientID))
}

func (p sharedPages) ReadPage(ctx context.Context, page sessionkv.Page,
) ([]core.Entry, uint64, error) {
	entries, through, err := sessionkv.ReadPage(ctx, p.cl.sharedWriter.Store(), page)
	for i := range entries {
		sessionkv.ForgetExchange(&entries[i])
	}
	return entries, through, err
}

// largeBody is the size from which a body is stored apart even for a client that keeps up.
const largeBody = 16 << 10

// SharedEntryOp returns the Op that stores an entry in a shared store. The caller holds s.mu.
func (s *Session) SharedEntryOp(e *core.Entry) kv.Op {
	if s.b.pager == nil {
		return sessionkv.EntryOp(s.clientID, e)
	}
	size := len(e.Msg.Payload)
	if size >= largeBody || size >= sessionkv.ShareFrom && (s.conn == nil || s.queue.Blocked()) {
		return sessionkv.EntryOpWithBody(sessionkv.Space(s.clientID), e)
	}
	return sessionkv.SpoolEntryOp(sessionkv.Space(s.clientID), e)
}

// LoadShared is sessionkv.Load for the shared store.
func (cl *Cluster) LoadShared(ctx context.Context, in *FailoverSession, reroutableAt int64,
	each func(key []byte, damage error),
) (*sessionkv.Loader, error) {
	b := cl.b
	readsWhole := func(backlog core.Size) bool {
		if b.pager == nil {
			return true
		}
		if !b.RestoresWhole(in.ClientID) || b.staysInStore(backlog) {
			return false
		}
		b.pager.restored.Add(int64(backlog.Bytes))
		return true
	}
	return sessionkv.Load(ctx, cl.sharedWriter.Store(), in, readsWhole, reroutableAt, each)
}
