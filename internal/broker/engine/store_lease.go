package engine

import (
	"context"
	"slices"

	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// This file has the sessions and wills that package persist writes again after the store has lost
// data.

// markAllLost marks all sessions, because nobody knows which lack messages or subscriptions.
func (b *Broker) markAllLost() {
	b.changeInPortions(slices.Values(b.sessions.allIDs()), func(s *Session) int {
		s.markLoss()
		return 0
	})
}

func (r *Sessions) allIDs() (ids []string) {
	for id := range r.records.From("") {
		ids = append(ids, id)
	}
	return ids
}

// note records that a will has got its key in the store.
func (wills *storedWills) note(w *Will) {
	if wills.byKey != nil {
		wills.byKey.Store(string(sessionkv.WillKey(w.stored)), w)
	}
}

// willContents is a persist.Contents.
func (b *Broker) willContents(context.Context) (keys []string, _ func(string)) {
	for key := range b.wills.byKey.Range {
		keys = append(keys, key.(string))
	}
	return keys, func(key string) {
		found, ok := b.wills.byKey.Load(key)
		if !ok { // no later will gets this key
			b.localWriter.Write(kv.Op{Space: kv.SpaceWills, Key: []byte(key)})
			return
		}
		w := found.(*Will)
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.stored != 0 {
			b.localWriter.Write(w.op(w.storedDue))
		}
	}
}

// contents is a persist.Contents.
func (r *Sessions) contents(ctx context.Context) ([]string, func(string)) {
	bodies := make(map[core.ID]bool) // those that have been written
	return r.allIDs(), func(id string) {
		release, err := r.Claim(ctx, id) // so that no session begins meanwhile
		if err != nil {
			return
		}
		defer release()
		if s := r.Wake(id).lockLive(); s != nil {
			defer s.unlock()
			if s.durable && (s.phase.Lives() || s.isEnding()) {
				s.rewrite(bodies)
				return
			}
		}
		r.b.localWriter.Write(kv.Op{Space: sessionkv.Space(id)},
			kv.Op{Space: kv.SpaceSessions, Key: []byte(id)})
	}
}

// rewrite replaces the records of a single broker's session, except for the entries that are only
// in the store. It adds the shared bodies that it writes to bodies. The caller holds s.mu.
func (s *Session) rewrite(bodies map[core.ID]bool) {
	space, w := sessionkv.Space(s.clientID), s.b.localWriter
	ops := s.wholeOpsWith(func(e *core.Entry) kv.Op {
		if !e.SharesBody {
			return sessionkv.EntryOp(s.clientID, e)
		}
		if !bodies[e.Msg.ID] {
			bodies[e.Msg.ID] = true
			w.Write(sessionkv.BodyOp(e.Msg))
		}
		return sessionkv.SpoolEntryOp(space, e)
	})
	commits := s.queue.replaceCommits(s.queue.Last(), append(ops, s.queue.inDoubtOps(space)...))
	w.Write(s.queue.readSums().Delete(space))
	for _, part := range commits {
		w.Write(part...)
	}
	s.LogMeta()
}
