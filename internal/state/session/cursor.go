package session

import (
	"cmp"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// Cursor is the position of a subscription in a stream.
//
// The position moves only when the client acknowledges. The messages in flight follow it without a
// gap. If one of them leaves the queue in any other way, the cursor forgets it and all later ones,
// and the reader gets them from the stream again. So a reader may get copies, but skips nothing.
// The lock of its session guards it.
type Cursor struct {
	// Position is the first one that the client has neither acknowledged nor been spared.
	Position uint64
	// Data belongs to whoever has made the cursor, and is stored with it. It never changes.
	Data []byte
	// FoundAt is the wall time at which Position was found as the oldest message, or 0. It says
	// that the client has got nothing yet, which a stored cursor cannot know. So it is not stored.
	FoundAt int64

	inFlight []CursorSent // in the order of the queue
}

// CursorSent is a message of the stream that is in the queue of the session.
type CursorSent struct {
	Seq  uint64 // the number of its entry
	Next uint64 // the position from which the reader goes on after it
	// Until is the wall time from which it is too old to be sent again, or 0.
	Until    int64
	IsNotice bool // it tells the client of a gap
}

// Next returns the position of the next message to send.
func (c *Cursor) Next() uint64 {
	if n := len(c.inFlight); n > 0 {
		return c.inFlight[n-1].Next
	}
	return c.Position
}

// Grow makes space for n calls of Add.
func (c *Cursor) Grow(n int) { c.inFlight = slices.Grow(c.inFlight, n) }

// Add records a message that follows those in flight.
func (c *Cursor) Add(sent CursorSent) {
	c.FoundAt = 0
	c.inFlight = append(c.inFlight, sent)
}

// Pass passes over the messages before a position, which the client is not to get.
func (c *Cursor) Pass(next uint64) { c.passAt(len(c.inFlight), next) }

// passAt lets the messages before index i in flight end at a position.
func (c *Cursor) passAt(i int, next uint64) {
	if i == 0 {
		c.Position = next
		c.FoundAt = 0
	} else {
		c.inFlight[i-1].Next = next
	}
}

func (c *Cursor) index(seq uint64) (int, bool) {
	return slices.BinarySearchFunc(c.inFlight, seq, func(s CursorSent, seq uint64) int {
		return cmp.Compare(s.Seq, seq)
	})
}

// Find returns the message in flight with the number of an entry.
func (c *Cursor) Find(seq uint64) (_ CursorSent, found bool) {
	i, found := c.index(seq)
	if !found {
		return CursorSent{}, false
	}
	return c.inFlight[i], true
}

// Acknowledge records that the client has got an entry. If an earlier one is still in flight, the
// position passes both when that one is acknowledged.
func (c *Cursor) Acknowledge(seq uint64) {
	i, found := c.index(seq)
	if !found {
		return
	}
	c.passAt(i, c.inFlight[i].Next)
	if i <= len(c.inFlight)/2 { // the shorter side moves
		copy(c.inFlight[1:], c.inFlight[:i])
		c.inFlight = c.inFlight[1:]
	} else {
		c.inFlight = slices.Delete(c.inFlight, i, i+1)
	}
}

// Rewind records that an entry has left the queue without an acknowledgement.
func (c *Cursor) Rewind(seq uint64) {
	if i, found := c.index(seq); found {
		c.inFlight = c.inFlight[:i]
	}
}

// Resume rewinds to the first entry that the queue no longer has, as after a crash. It reports
// whether there is one.
func (c *Cursor) Resume(has func(seq uint64) bool) (isRewound bool) {
	i := slices.IndexFunc(c.inFlight, func(s CursorSent) bool { return !has(s.Seq) })
	if i >= 0 {
		c.inFlight = c.inFlight[:i]
	}
	return i >= 0
}

// Append appends the encoding of c.
func (c *Cursor) Append(b []byte) []byte {
	b = codec.AppendUint(b, c.Position)
	b = codec.AppendBytes(b, c.Data)
	b = codec.AppendUint(b, uint64(len(c.inFlight)))
	for _, s := range c.inFlight {
		b = codec.AppendUint(b, s.Seq)
		b = codec.AppendUint(b, s.Next)
		b = codec.AppendUint(b, uint64(s.Until))
		b = codec.AppendBool(b, s.IsNotice)
	}
	return b
}

// ReadCursor reads what Append wrote, into memory of its own.
func ReadCursor(r *codec.Reader) *Cursor {
	c := &Cursor{Position: r.Uint(), Data: slices.Clone(r.Bytes())}
	for range r.Count() {
		c.Add(CursorSent{Seq: r.Uint(), Next: r.Uint(), Until: int64(r.Uint()), IsNotice: r.Bool()})
	}
	return c
}

// Clone returns a copy of c, which may be nil.
func (c *Cursor) Clone() *Cursor {
	if c == nil {
		return nil
	}
	clone := *c
	clone.inFlight = slices.Clone(c.inFlight)
	return &clone
}
