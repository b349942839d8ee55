package fsm

import (
	"slices"

	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// This file has the copy of a session that goes into a backup.
//
// A copy is the session at one moment, without anything that is valid only in its cluster. It
// shares the messages with the session. The entries in memory are copied at once, and the paged
// ones later, page by page. A page has them as they were at the moment of the copy, unless the
// client has got them since. Of a session that does not outlive its connection, a copy has only the
// messages that other members of its groups can get.
//
// Whoever passes a queue holds the lock of its session.

// SessionCopy is the copy of a session.
type SessionCopy struct {
	ClientID string
	// Expiry is the Session Expiry Interval, or 0 if the session has ended.
	Expiry         uint32
	DisconnectedAt int64 // in Unix seconds; 0 while the client is connected
	Creator        Creator
	Subscriptions  []CopiedSubscription
	Entries        []core.Entry
	Last           uint64   // the number of the last entry that the session has had
	Received       []uint16 // the packet identifiers of the client's open QoS 2 exchanges
	// More is set if Entries end before the paged ones. The next CopyPage has those after the
	// number After.
	More  bool
	After uint64
	// held are the entries after that number which waited behind retained messages. No page has
	// them, and they get new numbers when they return to the queue.
	held []core.Entry
	// missed are the entries for the broadcasts that the session has not taken. They come last.
	missed []core.Entry
}

// CopiedSubscription is a subscription of a SessionCopy.
type CopiedSubscription struct {
	packets.Subscription
	IDs             []uint32
	RetainedPending bool         // see engine/retained_resume.go
	Cursor          *core.Cursor // may be nil
}

// CopyOf copies the entries of a queue that are in memory.
func CopyOf(clientID string, expiry uint32, queue *core.Session) *SessionCopy {
	c := &SessionCopy{ClientID: clientID, Expiry: expiry, Last: queue.Last()}
	if paged := queue.Paged(); paged != nil {
		c.More = true
		c.After = paged.From - 1
	}
	queue.EachStored(func(e *core.Entry) {
		switch {
		case !c.keeps(e):
		case !c.More || e.Seq <= c.After:
			c.Entries = append(c.Entries, *e)
		case e.Share == "" && queue.IsReserved(e.Seq):
			c.held = append(c.held, *e)
		}
	})
	if expiry > 0 {
		c.Received = queue.Unreleased()
	}
	return c
}

func (c *SessionCopy) keeps(e *core.Entry) bool { return c.Expiry > 0 || isForOthers(e) }

func isForOthers(e *core.Entry) bool { return e.Share != "" && e.IsRedeliverable() }

// AddMissed adds the entries for the broadcasts that the session has not taken.
func (c *SessionCopy) AddMissed(missed []core.Entry) {
	c.Last += uint64(len(missed))
	if c.More {
		c.missed = missed
	} else {
		c.Entries = append(c.Entries, missed...)
	}
}

// MayMove reports whether another owner of the session could read the remaining pages. It could
// not tell which entries have waited behind retained messages.
func (c *SessionCopy) MayMove() bool { return len(c.held) == 0 }

// CopyPage collects the next entries of a copy.
type CopyPage struct {
	of      *SessionCopy
	room    core.Size
	entries []core.Entry
	after   uint64
	isFull  bool
}

// NextPage starts a page of a size, for the entries after c.After.
func (c *SessionCopy) NextPage(size core.Size) *CopyPage {
	return &CopyPage{of: c, room: size, after: c.After}
}

// Add takes the next entry of the queue as an unsent one. It returns false when it needs no more.
func (p *CopyPage) Add(e *core.Entry) bool {
	if e.Seq > p.of.Last-uint64(len(p.of.missed)) {
		return false
	}
	p.after = e.Seq
	if e.State != core.Released && p.of.keeps(e) {
		unsent := *e
		unsent.PossiblyDelivered = e.PossiblyDelivered || e.State == core.Sent
		unsent.State = core.Queued
		unsent.PacketID = 0
		p.entries = append(p.entries, unsent)
		p.room.Len--
		p.room.Bytes -= e.Msg.Cost()
	}
	p.isFull = p.room.Len <= 0 || p.room.Bytes <= 0
	return !p.isFull
}

// End replaces the Entries of the copy by the page. With the last page it returns the messages that
// are on their way to other members of groups, which the pages may lack.
func (p *CopyPage) End(queue *core.Session) (reserved []core.Entry) {
	c := p.of
	c.Entries, c.After, c.More = p.entries, p.after, p.isFull
	for len(c.held) > 0 && (!c.More || c.held[0].Seq < c.After) {
		at, _ := FindEntry(c.Entries, c.held[0].Seq)
		c.Entries = slices.Insert(c.Entries, at, c.held[0])
		c.held = c.held[1:]
	}
	if c.More {
		return nil
	}
	c.Entries = append(c.Entries, c.missed...)
	queue.EachStored(func(e *core.Entry) {
		if isForOthers(e) && queue.IsReserved(e.Seq) {
			reserved = append(reserved, *e)
		}
	})
	return reserved
}
