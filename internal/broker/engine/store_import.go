package engine

import (
	"bytes"
	"context"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/state/broadcast"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/spool"
)

// The first release kept the sessions of each node in a Storage of that node too. A node now needs
// no such store. If it is given one, it imports the sessions once, and leaves them there.

// importedKey marks, in kv.SpaceCluster, a store whose sessions a cluster has imported.
var importedKey = []byte("imported")

// openFormerStorage opens Config.FormerStorage, if there is one.
func (b *Broker) openFormerStorage(ctx context.Context) error {
	if b.cfg.FormerStorage == nil {
		return nil
	}
	b.log.Warn("a node of a cluster no longer needs a store of its own: it imports the sessions " +
		"once, and keeps them in the cluster's directory; remove WithStorage when it has served clients")
	if o, ok := b.cfg.FormerStorage.(kv.Opener); ok {
		if err := o.Open(ctx); err != nil {
			return fmt.Errorf("shoal: open storage: %w", err)
		}
	}
	return nil
}

// SessionsToImport returns the sessions in Config.FormerStorage by ClientID. It returns nil if
// there is no such store, or MarkImported was called for it.
func (b *Broker) SessionsToImport(ctx context.Context) (map[string]*fsm.Session, error) {
	store := b.cfg.FormerStorage
	imported := false
	if store == nil {
		return nil, nil
	}
	if err := store.Scan(ctx, kv.SpaceCluster, importedKey, func(key, _ []byte) error {
		imported = imported || bytes.Equal(key, importedKey)
		return nil
	}); err != nil || imported {
		return nil, err
	}
	loaders := make(map[string]*SessionLoader)
	if err := store.Scan(ctx, kv.SpaceSessions, nil, func(key, value []byte) error {
		l := NewSessionLoader()
		loaders[string(key)] = l
		return l.Read(metaKey, value) // the record begins like that of a shared store
	}); err != nil {
		return nil, err
	}
	sessions := make(map[string]*fsm.Session, len(loaders))
	if err := spool.ConvertLevel8(ctx, store); err != nil {
		return nil, err
	}
	list, err := readBroadcasts(ctx, store)
	if err != nil {
		return nil, err
	}
	for id, l := range loaders {
		if err := store.Scan(ctx, SessionSpace(id), nil, l.Read); err != nil {
			return nil, fmt.Errorf("session %q: %w", id, err)
		}
		entries, err := spool.ReadBodies(ctx, store, l.Session.Entries)
		if err != nil {
			return nil, fmt.Errorf("session %q: %w", id, err)
		}
		for i := range entries {
			entries[i].SharesBody = false
		}
		l.Session.Entries = entries
		b.addMissed(id, l, list)
		sessions[id] = &l.Session
	}
	return sessions, nil
}

// addMissed gives a session of a single broker the entries for the broadcasts that it has missed.
func (b *Broker) addMissed(id string, l *SessionLoader, list *broadcast.List) {
	if l.lastBroadcast == 0 || list.Len() == 0 {
		return
	}
	s := b.newSession(id)
	s.lastBroadcast = l.lastBroadcast
	s.queue.Skip(l.Session.Top)
	for filter, encoded := range l.Session.Subscriptions.All() {
		if sub, _ := s.readRestored(filter, encoded); sub != nil {
			s.subs.Put(sub)
		}
	}
	for _, e := range s.missedEntries(list) {
		l.Session.Add(e)
	}
}

// MarkImported records that the cluster has the sessions of SessionsToImport. Otherwise those that
// end from now on would come back at the next start.
func (b *Broker) MarkImported(ctx context.Context) error {
	if err := b.journal.flush(ctx, ack.DurabilityFsync); err != nil {
		return err
	}
	return b.cfg.FormerStorage.Commit(ctx,
		[]kv.Op{{Space: kv.SpaceCluster, Key: importedKey, Value: record.New()}})
}
