package streams

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"math"
	"slices"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/internal/state/cursor"
	"github.com/shoalmq/shoal/internal/state/record"
)

// At format level 8, the positions of handlers and of persistent readers are records of a table. A
// node keeps them there while its cluster has that level. Afterwards it moves each record to its
// session, and deletes it. So it does with those that a backup of that level brings.

const (
	cursorTable = "shoal.stream-cursors"
	// These begin the keys.
	handlerPrefix = "handler/"
	clientPrefix  = "client/"
)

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

func (c *cursorRecord) cursor() *cursor.Cursor {
	return &cursor.Cursor{Position: c.position, Data: beginning{offset: c.offset}.encode()}
}

// level8 reads and writes the table.
type level8 struct {
	table  *shoal.Table
	engine *engine.Broker
}

// recordOf returns the record for a cursor of the replay's subscription.
func (rp *replay) recordOf(c *cursor.Cursor) shoal.Record {
	id := rp.session.ClientID()
	r := cursorRecord{rp.reader.request.SessionID, id, beginningOf(c).offset, c.Position}
	return shoal.Record{Key: clientKey(id, rp.filter), Value: r.encode(), Version: shoal.AnyVersion}
}

// recordOf returns the record for the cursor of a follower.
func (f *feed) recordOf(fl *follower) shoal.Record {
	r := cursorRecord{history: fl.reader.request.SessionID, position: fl.inTable}
	return shoal.Record{Key: handlerPrefix + f.name, Value: r.encode(), Version: shoal.AnyVersion}
}

// save writes records, unless the sessions have the cursors.
func (l level8) save(ctx context.Context, records ...shoal.Record) error {
	if l.engine.StoresCursors() {
		return nil
	}
	for some := range slices.Chunk(records, savedAtOnce) {
		if _, err := l.table.Put(ctx, some...); err != nil {
			return err
		}
	}
	return nil
}

// savedAtOnce records fit into one write, even with the longest ClientIDs.
const savedAtOnce = 60

// saveReplays saves the cursors of persistent sessions that have moved. If that fails, their
// clients may get more copies.
func (l level8) saveReplays(ctx context.Context, list []*replay) {
	if l.engine.StoresCursors() {
		return
	}
	var records []shoal.Record
	for _, rp := range list {
		c := rp.session.Cursor(rp.filter)
		if c != nil && rp.sender.IsPersistent() && rp.saved.Swap(c.Position) != c.Position {
			records = append(records, rp.recordOf(c))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, lastSaveTimeout)
	defer cancel()
	_ = l.save(ctx, records...)
}

// giveTo gives a subscription without a cursor the one of its record, if there is one.
func (l level8) giveTo(ctx context.Context, s *engine.Session, filter string) error {
	stored, err := l.table.Get(ctx, clientKey(s.ClientID(), filter))
	r, ok := decodeCursor(stored.Value)
	if err != nil || !ok {
		return err
	}
	return s.PutCursor(filter, r.cursor(), isMissing)
}

// migrate empties the table of the clients that this node owns, and of those without a session. It
// leaves what fails to the next call.
func (l level8) migrate(ctx context.Context) {
	for o := (shoal.TableListOptions{Prefix: clientPrefix, Limit: 1000}); ; {
		page, err := l.table.List(ctx, o)
		if err != nil || len(page) == 0 {
			return
		}
		for _, stored := range page {
			o.After = stored.Key
			r, _ := decodeCursor(stored.Value)
			if l.moveToSession(ctx, r.clientID, stored.Key) {
				_ = l.table.Delete(ctx, stored.Key, stored.Version)
			}
		}
	}
}

// moveToSession reports whether the record with a key is no longer needed.
func (l level8) moveToSession(ctx context.Context, clientID, key string) bool {
	if cl := l.engine.Cluster(); cl != nil {
		if p := cl.State().Placement(clientID); p == nil || p.Owner == "" && p.Node == "" {
			return true
		}
	}
	s, err := l.engine.OwnedSession(ctx, clientID)
	if err != nil {
		return errors.Is(err, errs.ErrNoSession)
	}
	for _, sub := range s.Subscriptions(readsStream) {
		if clientKey(clientID, sub.TopicFilter) == key {
			return l.giveTo(ctx, s, sub.TopicFilter) == nil && s.AwaitStored(ctx) == nil
		}
	}
	return !s.HasEnded() && s.AwaitStored(ctx) == nil // otherwise the list may have been empty
}

// recordFor returns the record that a handler has for the history of a follower, or nil.
func (f *feed) recordFor(ctx context.Context, fl *follower) (*cursorRecord, shoal.Record, error) {
	stored, err := f.p.level8.table.Get(ctx, handlerPrefix+f.name)
	r, ok := decodeCursor(stored.Value)
	if err != nil || !ok || r.history != fl.reader.request.SessionID {
		return nil, stored, err
	}
	return &r, stored, nil
}

// adoptLevel8 gives the session of a handler the position of its record, unless the follower has
// saved that itself. It reports whether it has done so.
func (t *feedTurn) adoptLevel8(ctx context.Context, fl *follower) (adopted bool, _ error) {
	r, stored, err := t.recordFor(ctx, fl)
	if r == nil {
		return false, err
	}
	adopted = r.position != fl.inTable
	fl.inTable = r.position
	err = t.session.PutCursor(fl.filter, r.cursor(), func(*cursor.Cursor) bool { return adopted })
	if err != nil || !t.p.engine.StoresCursors() {
		return adopted, err
	}
	if err := t.session.AwaitStored(ctx); err != nil {
		return adopted, err
	}
	return adopted, t.p.level8.table.Delete(ctx, stored.Key, stored.Version)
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
