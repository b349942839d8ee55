package fsm

import (
	"reflect"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// The entry for a broadcast is the same in the queues of all absent clients, except for its number.
// So the State has it once, as a link that points to the broadcast before it. Sessions that have
// got the same broadcasts share the whole list, and each only notes its own range of numbers. A
// further broadcast then takes no more memory in a session, and nothing on the disk.
//
// Like the Spool, this changes the effect of no command: before a command touches such an entry,
// the session gets a copy of its own.

const (
	// maxBroadcastRanges limits the ranges of a session. Each other message ends one.
	maxBroadcastRanges = 16
	// linkBytes is about the memory of a link, with its place in linkTable.
	linkBytes = 192
)

// Broadcasts are consecutive entries of a session that other sessions share, and the earlier ranges
// of that kind. All are Queued, and none is within a Run. Broadcasts never change. nil has none.
type Broadcasts struct {
	numbers Range
	last    *link // the entry numbers.Through
	earlier *Broadcasts
}

// link is an entry that sessions share. Only refs changes, under the State's lock.
type link struct {
	entry  session.Entry // without a number
	before *link
	length uint64 // of the list that ends here
	refs   int    // the links and the sessions that point to it
	number uint32 // in linkTable.numbers
}

// appendTo appends the Broadcasts to the record of their session.
func (b *Broadcasts) appendTo(record []byte) []byte {
	for ; b != nil; b = b.earlier {
		record = codec.AppendUint(record, b.numbers.From)
		record = codec.AppendUint(record, b.numbers.Through-b.numbers.From)
		record = codec.AppendUint(record, uint64(b.last.number))
	}
	return append(record, 0) // no entry has this number
}

// readBroadcasts reads what appendTo wrote.
func readBroadcasts(r *codec.Reader, links *numbered[*link]) *Broadcasts {
	from := r.Uint()
	if from == 0 {
		return nil
	}
	b := &Broadcasts{numbers: Range{from, from + r.Uint()}}
	b.last = links.items[r.Uint()]
	b.earlier = readBroadcasts(r, links)
	return b
}

// linkKey has all in which two links can differ.
type linkKey struct {
	before        *link
	msg           *session.Message
	subID         uint32
	qos           packets.QoS
	retain, fresh bool
}

func keyOf(before *link, e *session.Entry) linkKey {
	key := linkKey{before: before, msg: e.Msg, qos: e.QoS, retain: e.Retain, fresh: e.Fresh}
	if len(e.SubIDs) > 0 {
		key.subID = e.SubIDs[0]
	}
	return key
}

// linkTable has the links that are in use. It is guarded by the State's lock.
type linkTable struct {
	byKey    map[linkKey]*link
	numbers  numbered[*link]
	messages map[session.ID]linkedMessage
	bytes    int // the memory of both
	maxBytes int // 0 for no limit
}

type linkedMessage struct {
	msg   *session.Message
	links int
}

func (t *linkTable) reset() {
	t.byKey = make(map[linkKey]*link)
	t.messages = make(map[session.ID]linkedMessage)
	t.numbers = numbered[*link]{}
	t.bytes = 0
}

// LimitBroadcasts limits the memory for the entries that sessions share. Beyond it, broadcasts go
// to the Spool like other messages.
func (s *State) LimitBroadcasts(bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.links.maxBytes = bytes
}

// known returns the copy of a message that links have already, or m. A broadcast comes in many
// commands. The ID alone is not enough, because imported messages may repeat one.
func (t *linkTable) known(m *session.Message) *session.Message {
	if first := t.messages[m.ID].msg; first != nil && reflect.DeepEqual(first, m) {
		return first
	}
	return m
}

// accepts reports whether a new link may be made for a message.
func (t *linkTable) accepts(m *session.Message) bool {
	first := t.messages[m.ID].msg
	return (first == nil || first == m) && (t.maxBytes == 0 || t.bytes < t.maxBytes)
}

// add makes a link, to which nothing points yet.
func (t *linkTable) add(before *link, e session.Entry) *link {
	e.Seq = 0
	l := &link{entry: e, before: before, length: 1}
	if before != nil {
		before.refs++
		l.length += before.length
	}
	l.number = t.numbers.add(l)
	t.byKey[keyOf(before, &e)] = l
	t.count(e.Msg, 1)
	return l
}

// release undoes one increment of l.refs.
func (t *linkTable) release(l *link) {
	for ; l != nil; l = l.before {
		l.refs--
		if l.refs > 0 {
			return
		}
		delete(t.byKey, keyOf(l.before, &l.entry))
		t.numbers.remove(l.number)
		t.count(l.entry.Msg, -1)
	}
}

// count adds 1 or -1 to the links of a message.
func (t *linkTable) count(m *session.Message, n int) {
	before := t.messages[m.ID].links
	t.messages[m.ID] = linkedMessage{m, before + n}
	t.bytes += n * linkBytes
	if before == 0 || before+n == 0 {
		t.bytes += n * m.Memory()
	}
	if before+n == 0 {
		delete(t.messages, m.ID)
	}
}

// replace counts that a session has now in place of old.
func (t *linkTable) replace(old, now *Broadcasts) {
	for b := now; b != nil; b = b.earlier {
		b.last.refs++
	}
	for b := old; b != nil; b = b.earlier {
		t.release(b.last)
	}
}

// addBroadcast gives the session of an absent client a shared entry in place of e, and reports
// whether it could. The caller holds s.mu.
func (s *State) addBroadcast(sess *Session, e *session.Entry) bool {
	if !e.Broadcast || sess.claimed != 0 || sess.Expiry == 0 || e.Seq <= sess.Top ||
		e.Share != "" || e.PossiblyDelivered || len(e.SubIDs) > 1 {
		return false
	}
	old := sess.broadcasts
	now := Broadcasts{numbers: Range{e.Seq, e.Seq}, earlier: old}
	var before *link
	// A list whose first entries have ended does not grow, so that its memory is freed in the end.
	if old != nil && old.numbers.Through+1 == e.Seq && old.numbers.From+old.last.length == e.Seq {
		before = old.last
		now.numbers.From = old.numbers.From
		now.earlier = old.earlier
	} else if old.ranges() >= maxBroadcastRanges {
		return false
	}
	now.last = s.links.byKey[keyOf(before, e)]
	if now.last == nil && !s.links.accepts(e.Msg) {
		return false
	}
	if now.last == nil {
		now.last = s.links.add(before, *e)
	}
	sess.broadcasts = new(now)
	s.links.replace(old, sess.broadcasts)
	sess.Top = e.Seq
	return true
}

// copyBroadcasts gives a session its own copies of the shared entries within a range. The caller
// holds s.mu.
func (s *State) copyBroadcasts(sess *Session, within Range) {
	for {
		b, part := sess.broadcasts.find(within)
		if b == nil {
			return
		}
		entries := b.entries(part)
		at, _ := FindEntry(sess.Entries, part.From)
		sess.Entries = slices.Insert(sess.Entries, at, entries...)
		rest := sess.broadcasts.without(part)
		s.links.replace(sess.broadcasts, rest)
		sess.broadcasts = rest
	}
}

// copyTouched is copyBroadcasts for the entries that Changes read or change.
func (s *State) copyTouched(sess *Session, c *Changes) {
	if sess.broadcasts == nil {
		return
	}
	s.copyBroadcasts(sess, Range{1, c.Sent})
	for i := range c.Odd {
		s.copyBroadcasts(sess, Range{c.Odd[i].Seq, c.Odd[i].Seq})
	}
	for _, seq := range slices.Concat(c.Released, c.Ended) {
		s.copyBroadcasts(sess, Range{seq, seq})
	}
}

func (b *Broadcasts) ranges() (n int) {
	for ; b != nil; b = b.earlier {
		n++
	}
	return n
}

// find returns the first range that has a part within another one, and that part.
func (b *Broadcasts) find(within Range) (first *Broadcasts, part Range) {
	for ; b != nil; b = b.earlier {
		if common, ok := b.numbers.overlap(within); ok {
			first = b
			part = common
		}
	}
	return first, part
}

// overlaps reports whether one of the entries is within a range.
func (b *Broadcasts) overlaps(within Range) bool {
	first, _ := b.find(within)
	return first != nil
}

// at returns the link for a number within b.numbers.
func (b *Broadcasts) at(seq uint64) *link {
	l := b.last
	for range b.numbers.Through - seq {
		l = l.before
	}
	return l
}

// entries returns the entries in a part of b.numbers.
func (b *Broadcasts) entries(part Range) []session.Entry {
	list := make([]session.Entry, part.Through-part.From+1)
	l := b.at(part.Through)
	for i := range slices.Backward(list) {
		list[i] = l.entry
		list[i].Seq = part.From + uint64(i)
		l = l.before
	}
	return list
}

// without returns the Broadcasts without a part of one range.
func (b *Broadcasts) without(part Range) *Broadcasts {
	if part.Through < b.numbers.From {
		return &Broadcasts{b.numbers, b.last, b.earlier.without(part)}
	}
	rest := b.earlier
	if part.From > b.numbers.From {
		rest = &Broadcasts{Range{b.numbers.From, part.From - 1}, b.at(part.From - 1), rest}
	}
	if part.Through < b.numbers.Through {
		rest = &Broadcasts{Range{part.Through + 1, b.numbers.Through}, b.last, rest}
	}
	return rest
}

// Backward is an iterator over the numbers and the entries, from the last to the first. The entries
// lack their numbers, and must not be changed.
func (b *Broadcasts) Backward(yield func(seq uint64, e *session.Entry) bool) {
	for ; b != nil; b = b.earlier {
		l := b.last
		for seq := b.numbers.Through; seq >= b.numbers.From; seq-- {
			if !yield(seq, &l.entry) {
				return
			}
			l = l.before
		}
	}
}

// write writes the records of a snapshot. written has the positions of the links that the snapshot
// has already, from 1.
func (b *Broadcasts) write(out *streamWriter, e *Encoder, written map[*link]uint64) {
	if b == nil {
		return
	}
	b.earlier.write(out, e, written)
	var missing []*link
	for l := b.last; l != nil && written[l] == 0; l = l.before {
		missing = append(missing, l)
	}
	for _, l := range slices.Backward(missing) {
		e.buf = codec.AppendUint(append(e.buf[:0], snapLink), written[l.before])
		e.entry(&l.entry)
		out.put(e.buf)
		written[l] = uint64(len(written)) + 1
	}
	e.buf = codec.AppendUint(append(e.buf[:0], snapBroadcasts), written[b.last])
	e.buf = codec.AppendUint(codec.AppendUint(e.buf, b.numbers.From), b.numbers.Through)
	out.put(e.buf)
}

// restoreBroadcasts restores a record of Broadcasts.write. The caller holds s.mu.
func (s *State) restoreBroadcasts(kind byte, r *codec.Reader, rest *restoring) {
	var l *link
	if at := r.Uint(); at > uint64(len(rest.links)) {
		r.Fail()
	} else if at > 0 {
		l = rest.links[at-1]
	}
	if kind == snapLink {
		rest.decoder.r = r
		rest.links = append(rest.links, s.links.add(l, rest.decoder.entry()))
		return
	}
	numbers := Range{r.Uint(), r.Uint()}
	sess := rest.session
	if l == nil || sess == nil || numbers.From == 0 || numbers.From > numbers.Through ||
		numbers.Through-numbers.From >= l.length ||
		sess.broadcasts.overlaps(after(numbers.From-1)) {
		r.Fail()
		return
	}
	l.refs++
	sess.broadcasts = &Broadcasts{numbers, l, sess.broadcasts}
}
