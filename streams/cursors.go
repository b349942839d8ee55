package streams

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/internal/state/record"
)

// A cursor is the position from which a reader goes on. Those of handlers and of persistent
// sessions are records of a table, so every node has them.
//
// The cursor of a session passes a message only when the session is stored with that message. So a
// reader that resumes may get copies, but misses nothing.

const (
	cursorTable = "shoal.stream-cursors"
	// These begin the keys.
	handlerPrefix = "handler/"
	clientPrefix  = "client/"
)

// saveInterval is how often a cursor that moves is saved.
const saveInterval = time.Second

// cursorRecord is the value of a record.
type cursorRecord struct {
	history  string // the ClientID of the session that has the messages
	clientID string // of the reader; "" for a handler
	offset   string // the value of stream-offset with which the client has begun
	position uint64
}

func (c *cursorRecord) encode() []byte {
	b := codec.AppendString(record.New(), c.history)
	b = codec.AppendString(b, c.clientID)
	b = codec.AppendString(b, c.offset)
	return codec.AppendUint(b, c.position)
}

func decodeCursor(value []byte) (c cursorRecord, ok bool) {
	r, err := record.Open(value)
	if err != nil {
		return c, false
	}
	c = cursorRecord{r.String(), r.String(), r.String(), r.Uint()}
	return c, r.Err() == nil
}

// clientKey returns the key for a subscription, whose names may be too long for one.
func clientKey(clientID, filter string) string {
	sum := sha256.Sum256(codec.AppendString(codec.AppendString(nil, clientID), filter))
	return clientPrefix + hex.EncodeToString(sum[:16])
}

// cursor is the cursor of a subscription on this node. cursors.mu guards the fields that change.
type cursor struct {
	cursorRecord
	key     string
	session *engine.Session
	sender  *engine.Sender
	version uint64 // of the record, as far as this node knows
	ended   bool   // its reader has ended, and the client may have another one by now
}

// cursors saves the cursors of the clients on this node, many in one write.
type cursors struct {
	table  *shoal.Table
	engine *engine.Broker
	hurry  chan struct{} // a reader has ended

	mu      sync.Mutex
	unsaved map[string]*cursor // by key
}

func newCursors(table *shoal.Table, e *engine.Broker) *cursors {
	return &cursors{
		table: table, engine: e, hurry: make(chan struct{}, 1), unsaved: make(map[string]*cursor),
	}
}

// load sets a cursor to what was left by the last reader of its subscription, and reports whether
// there was one.
func (cs *cursors) load(ctx context.Context, c *cursor) (found bool, err error) {
	cs.mu.Lock()
	if before := cs.unsaved[c.key]; before != nil && before.session == c.session {
		c.cursorRecord = before.cursorRecord
		c.version = before.version
		found = true
	}
	cs.mu.Unlock()
	if found {
		return true, nil
	}
	stored, err := cs.table.Get(ctx, c.key)
	if old, ok := decodeCursor(stored.Value); ok {
		c.cursorRecord = old
		c.version = stored.Version
		found = true
	}
	return found, err
}

// create stores the cursor of a new subscription, which no reader uses yet.
func (cs *cursors) create(ctx context.Context, c *cursor) (err error) {
	cs.mu.Lock()
	delete(cs.unsaved, c.key)
	cs.mu.Unlock()
	c.version, err = cs.table.Put(ctx,
		shoal.Record{Key: c.key, Value: c.encode(), Version: shoal.AnyVersion})
	return err
}

// remove deletes the cursor of a subscription that has ended.
func (cs *cursors) remove(c *cursor) {
	cs.mu.Lock()
	delete(cs.unsaved, c.key)
	cs.mu.Unlock()
	ctx, cancel := context.WithTimeout(cs.engine.Life(), lastSaveTimeout)
	defer cancel()
	_ = cs.table.Delete(ctx, c.key, shoal.AnyVersion) // otherwise a sweep does it
}

// advance moves a cursor past messages that the session has.
func (cs *cursors) advance(c *cursor, position uint64) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if c.position != position {
		c.position = position
		cs.unsaved[c.key] = c
	}
}

// end has a cursor saved at once, since its client may be about to connect to another node.
func (cs *cursors) end(c *cursor) {
	cs.mu.Lock()
	c.ended = true
	cs.mu.Unlock()
	syncx.Notify(cs.hurry)
}

// run saves the cursors, and deletes those that no subscription needs, until ctx ends.
func (cs *cursors) run(ctx context.Context) {
	save := time.NewTicker(saveInterval)
	defer save.Stop()
	sweep := time.NewTicker(sweepInterval)
	defer sweep.Stop()
	var orphans map[string]uint64
	for {
		select {
		case <-save.C:
		case <-cs.hurry:
		case <-sweep.C:
			orphans = cs.sweep(ctx, orphans)
		case <-ctx.Done():
			return
		}
		cs.mu.Lock()
		all := slices.Collect(maps.Values(cs.unsaved))
		cs.mu.Unlock()
		for some := range slices.Chunk(all, savedAtOnce) {
			cs.save(ctx, some)
		}
	}
}

// savedAtOnce cursors fit into one write, even with the longest ClientIDs.
const savedAtOnce = 60

// change is a cursor as it was at one moment.
type change struct {
	c        *cursor
	position uint64
	record   shoal.Record
}

// save saves cursors. One that cannot be saved now stays in unsaved, unless its reader has ended.
func (cs *cursors) save(ctx context.Context, list []*cursor) {
	var changes []change
	var records []shoal.Record
	for _, c := range list {
		cs.mu.Lock()
		ch := change{c, c.position, shoal.Record{Key: c.key, Value: c.encode(), Version: c.version}}
		cs.mu.Unlock()
		if err := c.sender.AwaitStored(ctx); err != nil {
			cs.finish(&ch, 0, err)
			continue
		}
		changes = append(changes, ch)
		records = append(records, ch.record)
	}
	if len(records) == 0 {
		return
	}
	version, err := cs.table.Put(ctx, records...)
	if errors.Is(err, shoal.ErrConflict) && len(list) > 1 {
		for _, ch := range changes {
			cs.save(ctx, []*cursor{ch.c})
		}
		return
	}
	for i := range changes {
		cs.finish(&changes[i], version, err)
	}
}

// finish records the result of saving a cursor. After a conflict, another reader of the same
// subscription has saved its own. That one is outdated unless this one has ended.
func (cs *cursors) finish(ch *change, version uint64, err error) {
	c := ch.c
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch {
	case err == nil:
		c.version = version
	case errors.Is(err, shoal.ErrConflict) && !c.ended:
		c.version = shoal.AnyVersion
	}
	isSettled := err == nil && c.position == ch.position || err != nil && c.ended
	if isSettled && cs.unsaved[c.key] == c {
		delete(cs.unsaved, c.key)
	}
}

// sweepInterval is longer than a SUBSCRIBE takes, which stores its cursor before its subscription.
const sweepInterval = 5 * time.Minute

// sweep deletes the cursors that had no subscription at the last sweep either. It returns the
// versions of those that have none now, by their keys.
func (cs *cursors) sweep(ctx context.Context, before map[string]uint64) map[string]uint64 {
	orphans := make(map[string]uint64)
	for o := (shoal.TableListOptions{Prefix: clientPrefix, Limit: 1000}); ; {
		page, err := cs.table.List(ctx, o)
		if err != nil || len(page) == 0 {
			return orphans
		}
		for _, r := range page {
			o.After = r.Key
			switch c, _ := decodeCursor(r.Value); {
			case cs.isSubscribed(c.clientID, r.Key):
			case before[r.Key] == r.Version:
				_ = cs.table.Delete(ctx, r.Key, r.Version) // another node may have been faster
			default:
				orphans[r.Key] = r.Version
			}
		}
	}
}

// isSubscribed reports whether a client has the subscription with a key.
func (cs *cursors) isSubscribed(clientID, key string) bool {
	hasKey := func(filter, _ string) bool { return clientKey(clientID, filter) == key }
	if cl := cs.engine.Cluster(); cl != nil {
		filters := cl.State().AppendFilters(nil, clientID)
		return slices.ContainsFunc(filters, func(f string) bool { return hasKey(f, "") })
	}
	s := cs.engine.Sessions().Peek(clientID)
	return s != nil && len(s.Subscriptions(hasKey)) > 0
}

// outdateCursors gives the cursors of a deleted stream a position that no stream reaches. If a new
// stream gets the name, their readers are then told, and begin with its oldest message.
func outdateCursors(ctx context.Context, table *shoal.Table, name string) error {
	for o := (shoal.TableListOptions{Limit: savedAtOnce}); ; {
		page, err := table.List(ctx, o)
		if err != nil || len(page) == 0 {
			return err
		}
		var changed []shoal.Record
		for _, r := range page {
			o.After = r.Key
			c, _ := decodeCursor(r.Value)
			if stream, _, _ := streamname.SplitSession(c.history); stream == name {
				c.position = outdated
				outdated := shoal.Record{Key: r.Key, Value: c.encode(), Version: shoal.AnyVersion}
				changed = append(changed, outdated)
			}
		}
		if len(changed) == 0 {
			continue
		}
		if _, err := table.Put(ctx, changed...); err != nil {
			return err
		}
	}
}

const outdated = math.MaxInt64
