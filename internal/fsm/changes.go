package fsm

import (
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/session"
)

// Changes are the changes of one session since the last command with Changes of it.
type Changes struct {
	ClientID string
	Epoch    uint64 // epoch of the claim with which the session came to its home
	// Forget deletes the kept session before the other Changes are applied.
	Forget bool
	// Over is the moment (see package dedup) at which the session ceased to be kept, 0 if it has
	// not.
	Over          uint64
	Meta          *Meta             // nil if unchanged
	Subscriptions map[string][]byte // by filter, encoded; nil if the client has unsubscribed
	Entries       []session.Entry   // new entries; an entry without a message has already ended
	// Sent is the number up to which entries have been sent. Odd has the exceptions: entries whose
	// packet identifiers do not follow from their numbers, those that were sent after later ones,
	// and, with the identifier 0, those that were not sent because they are being handed on within
	// a shared group.
	Sent            uint64
	Odd             []session.Entry
	Released, Ended []uint64              // numbers of entries that are released, or have ended
	Received        map[uint16]Identifier // changes of the packet identifiers that the client uses
}

// Meta is the part of a kept session without its queue and subscriptions.
type Meta struct {
	Expiry         uint32 // Session Expiry Interval
	DisconnectedAt int64  // when the client disconnected, in Unix seconds; 0 while it is connected
	Creator        Creator
}

// Identifier is the state of a packet identifier that the client uses for QoS 2 messages. Of the
// exchanges with it that began before Moment, all are over, or have their message kept.
type Identifier struct {
	Taken bool
	Time  uint64
}

// These bits tell which parts encoded Changes have.
const (
	hasForget = 1 << iota
	hasOver
	hasMeta
	hasSubscriptions
	hasEntries
	hasProgress
	hasReceived
	hasCreator
)

func (c *Changes) parts() (has byte) {
	part := func(bit byte, is bool) {
		if is {
			has |= bit
		}
	}
	part(hasForget, c.Forget)
	part(hasOver, c.Over != 0)
	part(hasMeta, c.Meta != nil)
	part(hasSubscriptions, len(c.Subscriptions) > 0)
	part(hasEntries, len(c.Entries) > 0)
	part(hasProgress, c.Sent > 0 || len(c.Released) > 0 || len(c.Ended) > 0)
	part(hasReceived, len(c.Received) > 0)
	part(hasCreator, c.Meta != nil && c.Meta.Creator != Creator{})
	return has
}

// Encoder encodes the Changes of many sessions as one command. The command contains each message
// once, even if several sessions have it. The zero Encoder is ready for use.
type Encoder struct {
	buf  []byte
	msgs map[*session.Message]uint64
}

// EncoderAfterMove returns an Encoder for one command with Changes of sessions whose Move has no
// result yet. These Changes count only if the Move has succeeded. If it has failed because the last
// home was lost, the proposing node may have inherited the session, and so be its home as well. But
// then it continues the kept session, which uses the same numbers for other entries.
func EncoderAfterMove() *Encoder { return &Encoder{buf: command(kindChangesAfterMove)} }

// Len returns how many bytes the command has so far.
func (e *Encoder) Len() int { return len(e.buf) }

// Has reports whether the command already has a message.
func (e *Encoder) Has(m *session.Message) bool {
	_, has := e.msgs[m]
	return has
}

// Take returns the command, nil if there are no Changes, and begins a new one.
func (e *Encoder) Take() []byte {
	cmd := e.buf
	*e = Encoder{}
	return cmd
}

// NoChangesCommand returns a command that changes nothing. When it is on a node's disk, so are all
// earlier commands.
func NoChangesCommand() []byte { return command(kindChanges) }

// Add adds Changes to the command.
func (e *Encoder) Add(c *Changes) {
	if e.buf == nil {
		e.buf = command(kindChanges)
	}
	has := c.parts()
	b := codec.AppendUint(codec.AppendString(e.buf, c.ClientID), c.Epoch)
	b = append(b, has)
	if has&hasOver != 0 {
		b = codec.AppendUint(b, c.Over)
	}
	if has&hasMeta != 0 {
		b = codec.AppendUint(codec.AppendUint(b, uint64(c.Meta.Expiry)), uint64(c.Meta.DisconnectedAt))
	}
	if has&hasCreator != 0 {
		b = c.Meta.Creator.Append(b)
	}
	if has&hasSubscriptions != 0 {
		b = codec.AppendUint(b, uint64(len(c.Subscriptions)))
		for filter, encoded := range c.Subscriptions {
			b = codec.AppendBytes(codec.AppendString(b, filter), encoded)
		}
	}
	e.buf = b
	if has&hasEntries != 0 {
		e.entries(c.Entries)
	}
	if has&hasProgress != 0 {
		e.progress(c)
	}
	if has&hasReceived != 0 {
		e.buf = codec.AppendUint(e.buf, uint64(len(c.Received)))
		for id, i := range c.Received {
			e.buf = codec.AppendBool(codec.AppendUint(e.buf, uint64(id)), i.Taken)
			e.buf = codec.AppendUint(e.buf, i.Time)
		}
	}
}

func (e *Encoder) progress(c *Changes) {
	b := codec.AppendUint(codec.AppendUint(e.buf, c.Sent), uint64(len(c.Odd)))
	for i := range c.Odd {
		b = codec.AppendUint(codec.AppendUint(b, c.Odd[i].Seq), uint64(c.Odd[i].PacketID))
	}
	e.buf = appendNumbers(appendNumbers(b, c.Released), c.Ended)
}

// entries appends the entries that have a message.
func (e *Encoder) entries(entries []session.Entry) {
	n := uint64(0)
	for i := range entries {
		if entries[i].Msg != nil {
			n++
		}
	}
	e.buf = codec.AppendUint(e.buf, n)
	for i := range entries {
		if entries[i].Msg != nil {
			e.entry(&entries[i])
		}
	}
}

// entry appends an entry with its message. If the command already has the message, entry appends
// the position of the message in the command.
func (e *Encoder) entry(entry *session.Entry) {
	e.buf = record.AppendEntryHead(e.buf, entry)
	at, known := e.msgs[entry.Msg]
	e.buf = codec.AppendUint(e.buf, at)
	if known {
		return
	}
	if e.msgs == nil {
		e.msgs = make(map[*session.Message]uint64)
	}
	e.msgs[entry.Msg] = uint64(len(e.msgs)) + 1
	e.buf = record.AppendMessage(e.buf, entry.Msg)
}

// appendNumbers appends numbers as their differences, which are small if the numbers ascend.
func appendNumbers(b []byte, ns []uint64) []byte {
	b = codec.AppendUint(b, uint64(len(ns)))
	last := uint64(0)
	for _, n := range ns {
		b = codec.AppendUint(b, n-last) // wraps around if n is less; reading wraps back
		last = n
	}
	return b
}
