package retain

import (
	"strings"

	"github.com/shoalmq/shoal/internal/base/chunks"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A Cursor goes through the messages for a new subscription, as slowly as its client takes them. It
// has only its position and a few small records. A message that is replaced meanwhile is left out.
type Cursor struct {
	// Skips reports whether the message of a topic is left out. It may be nil.
	Skips func(topic string) bool

	s          *Store
	filter     string
	lastNumber uint64
	ahead      []entry // the result of the last search
	passed     int     // the entries of ahead that the Cursor has passed
	changes    uint64  // Store.changes before the last search
	from       string  // where the next search begins
	ended      bool    // the last search has reached the end
	then       []*core.Message
}

// entry is a record with its key. A large record is left out, so that it can be freed.
type entry struct{ key, rec string }

// readAhead is the number of records that one search returns.
const readAhead = 16

// Cursor returns a Cursor for the messages up to a number that match a filter. It ends with the
// messages of then, which are not in the Store.
func (s *Store) Cursor(filter string, lastNumber uint64, then []*core.Message) *Cursor {
	return &Cursor{s: s, filter: filter, lastNumber: lastNumber, then: then}
}

// Peek returns the first message that the Cursor has not passed, or nil if there is none. It may
// wait for an index, so the caller holds no lock.
func (c *Cursor) Peek() *core.Message {
	for {
		m := c.first()
		if m == nil || c.Skips == nil || !c.Skips(m.TopicName) {
			return m
		}
		c.Pass()
	}
}

// Pass moves the Cursor behind the message that Peek has just returned.
func (c *Cursor) Pass() {
	if c.passed < len(c.ahead) {
		c.passed++
	} else {
		c.then = c.then[1:]
	}
}

// Next is Pass and then Peek.
func (c *Cursor) Next() *core.Message {
	c.Pass()
	return c.Peek()
}

// IsCurrent is Store.Has for the message that Peek has just returned.
func (c *Cursor) IsCurrent(m *core.Message) bool { return c.isUnchanged() || c.s.Has(m) }

func (c *Cursor) isUnchanged() bool { return c.s.changes.Load() == c.changes }

// first is Peek without regard to Skips.
func (c *Cursor) first() *core.Message {
	for c.passed < len(c.ahead) || c.search() {
		e := c.ahead[c.passed]
		if e.rec == "" || !c.isUnchanged() {
			e.rec, _ = c.s.records.Get(e.key)
		}
		if e.rec != "" && numberOf(e.rec) <= c.lastNumber {
			return c.s.decode(e.key, e.rec)
		}
		c.passed++
	}
	if len(c.then) > 0 {
		return c.then[0]
	}
	return nil
}

// search finds the next records, and reports whether there are any.
func (c *Cursor) search() bool {
	if c.ended {
		return false
	}
	var room [usualKey]byte
	filter := aliasString(appendKey(room[:0], c.filter))
	c.s.awaitIndex(filter, c.from)
	c.ahead = c.ahead[:0]
	c.passed = 0
	c.changes = c.s.changes.Load()
	c.ended = true
	c.s.search(&c.s.records, filter, c.from, func(key, rec string) bool {
		switch {
		case len(c.ahead) == readAhead:
			c.from = strings.Clone(key)
			c.ended = false
		case chunks.HasOwnChunk(rec):
			c.ahead = append(c.ahead, entry{key: strings.Clone(key)})
		default:
			c.ahead = append(c.ahead, entry{key, rec})
		}
		return c.ended
	})
	return len(c.ahead) > 0
}
