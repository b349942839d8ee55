package migrate

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/state/table"
)

// PositionsTable is the table that has the positions.
const PositionsTable = "shoal.stream-cursors"

// These start the keys.
const (
	handlerPrefix = "handler/"
	clientPrefix  = "client/"
)

// position is the value of a record.
type position struct {
	history  string // the ClientID of the session that has the messages
	clientID string // of the reader; "" for a handler
	offset   string // the value of stream-offset with which the client has begun
	next     uint64
}

func decode(stored table.Record) (p position, ok bool) {
	r, err := record.Open([]byte(stored.Value()))
	if err != nil {
		return p, false
	}
	p = position{r.String(), r.String(), r.String(), r.Uint()}
	return p, r.Err() == nil
}

// cursor returns the position as package streams stores it in a session.
func (p position) cursor() *session.Cursor {
	beginning := codec.AppendUint(codec.AppendString(nil, p.offset), 0)
	return &session.Cursor{Position: p.next, Data: beginning}
}

// clientKey returns the key for a subscription, with the name of the table.
func clientKey(clientID, filter string) string {
	sum := sha256.Sum256(codec.AppendString(codec.AppendString(nil, clientID), filter))
	return table.Key(PositionsTable, clientPrefix+hex.EncodeToString(sum[:16]))
}

// Positions reads the table in which release 0.8 kept the positions of the readers of streams, and
// moves each position to the reader's session. Nothing writes the table any more.
type Positions struct {
	b      *engine.Broker
	delete func(ctx context.Context, key string, version uint64) error
}

// NewPositions returns the table of a broker. deleteRecord is shoal.Table.Delete for
// PositionsTable.
func NewPositions(b *engine.Broker,
	deleteRecord func(ctx context.Context, key string, version uint64) error,
) *Positions {
	return &Positions{b, deleteRecord}
}

// GiveTo gives a subscription without a cursor the position of its record, if there is one.
func (t *Positions) GiveTo(s *engine.Session, filter string) error {
	p, ok := decode(t.b.Tables().Get(clientKey(s.ClientID(), filter)))
	if !ok {
		return nil
	}
	return s.PutCursor(filter, p.cursor(), func(c *session.Cursor) bool { return c == nil })
}

// MoveToSessions moves the positions of the clients that this node owns to their sessions, and
// deletes those without a session. It reports whether the table had no position of a client. If it
// had, the caller tries again later, since other nodes may have to move theirs.
func (t *Positions) MoveToSessions(ctx context.Context) (wasEmpty bool) {
	const pageLen = 1000
	for after := ""; ctx.Err() == nil; {
		page := t.b.Tables().List(PositionsTable, clientPrefix, after, pageLen)
		if len(page) == 0 {
			return after == ""
		}
		for _, stored := range page {
			_, after = stored.Split()
			if t.moveToSession(ctx, stored) {
				_ = t.delete(ctx, after, stored.Version) // or in the next call
			}
		}
	}
	return false
}

// moveToSession reports whether a record is no longer needed.
func (t *Positions) moveToSession(ctx context.Context, stored table.Record) bool {
	p, _ := decode(stored)
	if cl := t.b.Cluster(); cl != nil {
		if at := cl.State().Placement(p.clientID); at == nil || at.Owner == "" && at.Node == "" {
			return true
		}
	}
	s, err := t.b.OwnedSession(ctx, p.clientID)
	if err != nil {
		return errors.Is(err, errs.ErrNoSession)
	}
	for _, sub := range s.Subscriptions(func(string, string) bool { return true }) {
		if clientKey(p.clientID, sub.TopicFilter) == stored.Key() {
			return t.GiveTo(s, sub.TopicFilter) == nil && s.AwaitStored(ctx) == nil
		}
	}
	return !s.HasEnded() && s.AwaitStored(ctx) == nil // otherwise the list may have been empty
}

// ofHandler returns the position of a handler in a history, and its record.
func (t *Positions) ofHandler(name, history string) (p position, stored table.Record, ok bool) {
	stored = t.b.Tables().Get(table.Key(PositionsTable, handlerPrefix+name))
	p, ok = decode(stored)
	return p, stored, ok && p.history == history
}

// HasPositionOf reports whether the table has the position of a handler in a history.
func (t *Positions) HasPositionOf(name, history string) bool {
	_, _, ok := t.ofHandler(name, history)
	return ok
}

// GiveToHandler moves the position of a handler in a history to the subscription with a filter in
// the handler's session. A cursor that the handler has moved since then stays.
func (t *Positions) GiveToHandler(ctx context.Context, name, history string, s *engine.Session,
	filter string,
) error {
	p, stored, ok := t.ofHandler(name, history)
	if !ok {
		return nil
	}
	hasNotMoved := func(c *session.Cursor) bool { return c == nil || c.Position <= 1 }
	if err := s.PutCursor(filter, p.cursor(), hasNotMoved); err != nil {
		return err
	}
	if err := s.AwaitStored(ctx); err != nil {
		return err
	}
	return t.delete(ctx, handlerPrefix+name, stored.Version)
}
