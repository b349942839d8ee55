package fsm

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Changes are the changes of one session since the last command with Changes of it.
type Changes struct {
	ClientID string
	Epoch    uint64 // epoch of the claim with which the session came to its owner
	// Forget deletes the stored session before the other Changes are applied.
	Forget bool
	// Keep has the entries that Forget does not delete, because the owner does not have them in
	// memory. It needs level 3.
	Keep Range
	// Over is the logical time (see package dedup) at which the session ceased to be stored, 0 if
	// it has not.
	Over          uint64
	Meta          *Meta             // nil if unchanged
	Subscriptions map[string][]byte // by filter, encoded; nil if the client has unsubscribed
	Entries       []session.Entry   // new entries; an entry without a message has already ended
	// Sent is the number up to which entries have been sent. Odd has the exceptions: entries whose
	// packet identifiers do not follow from their numbers, entries that were sent out of order or
	// beside reserved ones, and, with the identifier 0, reserved entries that were not sent.
	Sent            uint64
	Odd             []Odd
	Released, Ended []uint64              // numbers of entries that are released, or have ended
	Received        map[uint16]Identifier // changes of the packet identifiers that the client uses
	// LastBroadcast is the new Session.LastBroadcast, if that has changed. It needs level 9.
	LastBroadcast packets.Optional[uint64]
}

// Odd is an exception from Changes.Sent.
type Odd struct {
	Seq      uint64
	PacketID uint16
}

// Meta is the part of a stored session without its queue and subscriptions.
type Meta struct {
	Expiry         uint32 // Session Expiry Interval
	DisconnectedAt int64  // when the client disconnected, in Unix seconds; 0 while it is connected
	Creator        Creator
}

// Identifier is the state of a packet identifier that the client uses for QoS 2 messages. Every
// exchange with it that started before the logical time Time is over, or its message is stored.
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

// markLastBroadcast and Changes.LastBroadcast come before the byte with those bits. That byte is
// never markLastBroadcast, because a Creator is a part of the Meta.
const markLastBroadcast = hasCreator

func (c *Changes) parts() (has byte) {
	part := func(bit byte, is bool) {
		if is {
			has |= bit
		}
	}
	part(hasForget, c.Forget)
	part(hasOver, c.Over != 0 || c.Keep != Range{}) // Keep follows an Over of 0
	part(hasMeta, c.Meta != nil)
	part(hasSubscriptions, len(c.Subscriptions) > 0)
	part(hasEntries, len(c.Entries) > 0)
	part(hasProgress, c.Sent > 0 || len(c.Odd)+len(c.Released)+len(c.Ended) > 0)
	part(hasReceived, len(c.Received) > 0)
	part(hasCreator, c.Meta != nil && c.Meta.Creator != Creator{})
	return has
}

// Encoder encodes the Changes of many sessions as one command. The command contains each message
// once, even if several sessions have it. The zero Encoder is ready for use.
type Encoder struct {
	// IsListed reports whether the State has a message among the broadcasts of the proposing node.
	// The command then has only its ID. IsListed may be nil.
	IsListed func(*session.Message) bool

	buf          []byte
	msgs         map[*session.Message]uint64
	messageBytes int
}

// EncoderAfterMove returns an Encoder for one command with Changes of sessions whose Move has no
// result yet. These Changes count only if the Move has succeeded. If it has not, because the
// previous owner failed, the proposing node may be the successor, and so own the session all the
// same. But then it continues the stored session, which uses the same numbers for other entries.
func EncoderAfterMove() *Encoder { return &Encoder{buf: command(kindChangesAfterMove)} }

// Len returns how many bytes the command has so far.
func (e *Encoder) Len() int { return len(e.buf) }

// LenWithoutMessages is Len without the bytes of the messages.
func (e *Encoder) LenWithoutMessages() int { return len(e.buf) - e.messageBytes }

// Has reports whether the command already has a message, or needs only its ID.
func (e *Encoder) Has(m *session.Message) bool {
	_, has := e.msgs[m]
	return has || e.isListed(m)
}

func (e *Encoder) isListed(m *session.Message) bool { return e.IsListed != nil && e.IsListed(m) }

// Take returns the command, nil if there are no Changes, and starts a new one.
func (e *Encoder) Take() []byte {
	cmd := e.buf
	*e = Encoder{IsListed: e.IsListed}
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
	if last, changed := c.LastBroadcast.Get(); changed {
		b = codec.AppendUint(append(b, markLastBroadcast), last)
	}
	b = append(b, has)
	if has&hasOver != 0 {
		b = codec.AppendUint(b, c.Over)
		if c.Over == 0 {
			b = codec.AppendUint(codec.AppendUint(b, c.Keep.From), c.Keep.Through)
		}
	}
	if has&hasMeta != 0 {
		b = codec.AppendUint(b, uint64(c.Meta.Expiry))
		b = codec.AppendUint(b, uint64(c.Meta.DisconnectedAt))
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

// entry appends an entry, and the position of its message in the command. A message that the
// command does not have yet follows the position 0. The ID of a listed one follows the next
// position.
func (e *Encoder) entry(entry *session.Entry) {
	e.buf = record.AppendEntryHead(e.buf, entry)
	if at, known := e.msgs[entry.Msg]; known {
		e.buf = codec.AppendUint(e.buf, at)
		return
	}
	if e.msgs == nil {
		e.msgs = make(map[*session.Message]uint64)
	}
	next := uint64(len(e.msgs)) + 1
	e.msgs[entry.Msg] = next
	if e.isListed(entry.Msg) {
		e.buf = appendID(codec.AppendUint(e.buf, next), entry.Msg.ID)
		return
	}
	e.buf = append(e.buf, 0)
	before := len(e.buf)
	e.buf = record.AppendMessage(e.buf, entry.Msg)
	e.messageBytes += len(e.buf) - before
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

// decoder reads what an Encoder wrote. The zero decoder with a Reader is ready for use.
type decoder struct {
	r          *codec.Reader
	msgs       []*session.Message
	changes    Changes // result of next, which reuses its slices and maps
	meta       Meta
	now        int64       // the time of arrival of messages that are not timed
	broadcasts *fanout.Log // of the proposing node; it may be nil
}

func (s *State) newDecoder(r *codec.Reader) decoder {
	if s.backlog.spool == nil {
		return decoder{r: r}
	}
	return decoder{r: r, now: s.backlog.spool.Now()}
}

// entry reads an entry. It copies the message, since the State must not keep memory of the command.
// The entry has no message if it names a broadcast that the list lacks.
func (d *decoder) entry() session.Entry {
	e := record.ReadEntryHead(d.r)
	if e.State == session.Done { // so the levels 7 and 8 have marked an unsent broadcast
		e.State = session.Queued
	}
	at := d.r.Uint()
	switch {
	case at == 0:
		e.Msg = record.ReadMessage(d.r)
		e.Msg.Payload = append([]byte(nil), e.Msg.Payload...)
		if !e.Msg.IsTimed() {
			e.Msg.SetArrivedAt(d.now)
		}
		d.msgs = append(d.msgs, e.Msg)
	case at <= uint64(len(d.msgs)):
		e.Msg = d.msgs[at-1]
	case at == uint64(len(d.msgs))+1 && d.broadcasts != nil:
		if copies := d.broadcasts.Copies(readID(d.r)); len(copies) > 0 {
			e.Msg = copies[0].Msg
			e.Broadcast = true
		}
		d.msgs = append(d.msgs, e.Msg)
	default:
		d.r.Fail()
		e.Msg = new(session.Message)
	}
	return e
}

// next reads the Changes of one session. It returns false at the end, or if they are malformed.
func (d *decoder) next() bool {
	r, c := d.r, &d.changes
	if !r.More() {
		return false
	}
	clear(c.Subscriptions)
	clear(c.Received)
	*c = Changes{
		ClientID: r.String(), Epoch: r.Uint(), Subscriptions: c.Subscriptions, Received: c.Received,
		Entries: c.Entries[:0], Odd: c.Odd[:0], Released: c.Released[:0], Ended: c.Ended[:0],
	}
	has := r.Byte()
	if has == markLastBroadcast {
		c.LastBroadcast = packets.Some(r.Uint())
		has = r.Byte()
	}
	c.Forget = has&hasForget != 0
	if has&hasOver != 0 {
		c.Over = r.Uint()
		if c.Over == 0 {
			d.keep()
		}
	}
	if has&hasMeta != 0 {
		d.meta = Meta{Expiry: r.Uint32(), DisconnectedAt: int64(r.Uint())}
		c.Meta = &d.meta
	}
	if has&hasCreator != 0 {
		d.meta.Creator = ReadCreator(r)
	}
	if has&hasSubscriptions != 0 {
		d.subscriptions()
	}
	if has&hasEntries != 0 {
		n := r.Count()
		c.Entries = slices.Grow(c.Entries, n)
		for range n {
			if e := d.entry(); e.Msg != nil {
				c.Entries = append(c.Entries, e)
			}
		}
	}
	if has&hasProgress != 0 {
		c.Sent = r.Uint()
		for range r.Count() {
			c.Odd = append(c.Odd, Odd{Seq: r.Uint(), PacketID: uint16(r.Uint())})
		}
		c.Released, c.Ended = readNumbers(c.Released, r), readNumbers(c.Ended, r)
	}
	if has&hasReceived != 0 {
		d.received()
	}
	return r.Err() == nil
}

func (d *decoder) keep() {
	c := &d.changes
	c.Keep = Range{d.r.Uint(), d.r.Uint()}
	if !c.Forget || c.Keep.From == 0 || c.Keep.From > c.Keep.Through || c.Keep.Through == none {
		d.r.Fail()
	}
}

func (d *decoder) subscriptions() {
	n := d.r.Count()
	if d.changes.Subscriptions == nil {
		d.changes.Subscriptions = make(map[string][]byte, n)
	}
	for range n {
		d.changes.Subscriptions[d.r.String()] = d.r.Bytes()
	}
}

func (d *decoder) received() {
	if d.changes.Received == nil {
		d.changes.Received = make(map[uint16]Identifier)
	}
	for range d.r.Count() {
		id := uint16(d.r.Uint())
		d.changes.Received[id] = Identifier{Taken: d.r.Bool(), Time: d.r.Uint()}
	}
}

// readNumbers appends what appendNumbers wrote to ns.
func readNumbers(ns []uint64, r *codec.Reader) []uint64 {
	last := uint64(0)
	for range r.Count() {
		last += r.Uint()
		ns = append(ns, last)
	}
	return ns
}

// applyChanges applies the Changes that a node has proposed for its sessions. It ignores Changes of
// sessions that have left the node since they were proposed, even if the session has come back. For
// afterMove, see EncoderAfterMove.
func (s *State) applyChanges(node string, r *codec.Reader, afterMove bool) error {
	d := s.newDecoder(r)
	s.mu.Lock()
	defer s.mu.Unlock()
	d.broadcasts = s.ensureList(node)
	for d.next() {
		c := &d.changes
		p := s.unpack(c.ClientID)
		if p != nil && p.Owner == node && c.Epoch >= p.MovedEpoch &&
			(!afterMove || c.Epoch == p.MovedEpoch) {
			if err := s.load(c.ClientID, c.Sent, c.touched); err != nil {
				return err
			}
			s.change(p, &d)
		}
		s.packChanged() // now, while it is in the processor's cache
	}
	return r.Err()
}

// change applies the Changes that d has read last to a session at its owner. The caller holds s.mu.
func (s *State) change(p *Placement, d *decoder) {
	c := &d.changes
	id := c.ClientID
	if c.Over != 0 {
		s.deleteSession(id)
		s.Delivered.EndAll(id, c.Over)
		return
	}
	if c.Forget {
		s.forget(id, c.Keep)
	}
	sess := s.mutableSession(id)
	if sess == nil && c.Meta != nil {
		sess = s.ensureSession(id)
	}
	switch {
	case sess == nil:
		sess = new(Session) // the session is not stored, and only the end of its exchanges matters
	case len(c.Subscriptions) > 0:
		s.countBytes(id, sess, -1)
		for filter, encoded := range c.Subscriptions {
			sess.SetSubscription(filter, encoded)
		}
		s.countBytes(id, sess, 1)
	}
	if c.Meta != nil {
		sess.applyMeta(c.Meta, c.Epoch)
	}
	sess.Entries = slices.Grow(sess.Entries, len(c.Entries))
	for i := range c.Entries {
		e := &c.Entries[i]
		s.recordEntry(id, e)
		sess.Add(*e)
	}
	sess.LastBroadcast = c.LastBroadcast.Or(sess.LastBroadcast)
	s.lastBroadcast = max(s.lastBroadcast, sess.LastBroadcast)
	sess.progress(c)
	s.markWaiting(id, c.Entries, c.Sent)
	for packetID, i := range c.Received {
		sess.SetReceived(packetID, i.Taken)
		s.Delivered.End(id, dedup.Key{PacketID: packetID}, i.Time)
	}
	if c.Meta != nil {
		sess.shareCreator(p)
	}
	if sess.Creator().outranks(p.Creator) { // the session comes from a store
		now := *p
		now.Creator = sess.Creator()
		s.setPlacement(id, &now)
	}
}

// forget replaces a stored session by one that has only the entries within keep. The Spool has no
// others, unless keep is empty. The caller holds s.mu.
func (s *State) forget(id string, keep Range) {
	old := s.sessions[id]
	if old == nil {
		return
	}
	sess := Session{version: s.version, Recorded: old.Recorded, claimed: old.claimed}
	if keep == (Range{}) {
		s.deleteSession(id)
	} else {
		old = s.mutableSession(id)
		s.countBytes(id, old, -1)
		sess.spooled = old.spooled.clone()
		sess.Top = keep.Through
		sess.MaybeSentUpTo = min(old.MaybeSentUpTo, keep.Through)
		for _, e := range old.Entries {
			if e.State != session.Done && keep.Has(e.Seq) {
				sess.Add(e)
			}
		}
	}
	if old.version != s.version { // others may read it
		old = new(Session)
	}
	*old = sess
	s.countBytes(id, old, 1)
	s.sessions[id] = old
}

// applyMeta applies the Meta of Changes with an epoch.
func (sess *Session) applyMeta(m *Meta, epoch uint64) {
	sess.Expiry = m.Expiry
	if m.DisconnectedAt == 0 {
		sess.claimed = max(sess.claimed, epoch)
		sess.DisconnectedAt = 0
	} else if epoch >= sess.claimed { // otherwise the client has connected again since
		sess.claimed = 0
		sess.DisconnectedAt = m.DisconnectedAt
	}
	if !sess.Creator().outranks(m.Creator) {
		sess.SetCreator(m.Creator)
	}
}

// progress applies the new states of entries.
func (sess *Session) progress(c *Changes) {
	if c.Sent > 0 {
		sess.sent(c.Sent)
	}
	for _, odd := range c.Odd {
		if i, ok := sess.findLive(odd.Seq); ok {
			e := &sess.Entries[i]
			e.PacketID = odd.PacketID
			switch {
			case odd.PacketID == 0 && e.State == session.Sent:
				e.State = session.Queued
			case odd.PacketID != 0 && e.State == session.Queued:
				e.State = session.Sent
			}
		}
	}
	for _, seq := range c.Released {
		if i, ok := sess.findLive(seq); ok {
			sess.Entries[i].State = session.Released
		}
	}
	for _, seq := range c.Ended {
		sess.end(seq)
	}
	sess.compact()
}
