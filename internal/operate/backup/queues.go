package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"container/heap"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A restore reads the queues from the file again, in steps, and lets each step leave memory before
// it reads much more. The queues advance together, in the order of the messages' IDs. So a message
// for many sessions is in one step, as when it was published, and the store keeps its body once.

// target is a session that is being restored.
type target struct {
	*fsm.SessionCopy // without entries
	// offset is the place in the file from which the next entry is searched.
	offset int64
	// left is the number of entries that are still to be read.
	left int
	// inFlight is how many of them must be read to reach the last one that the client was sent.
	inFlight int
	next     core.ID // of the next entry, while the target is in the heap

	stored  *fsm.Session
	session *engine.Session // while it lacks entries, and has no subscriptions
	// exists is set for a session that the application has created on the node owner since its
	// start.
	exists  bool
	owner   string
	pending []core.Entry // those of the present step
}

// queues reads the entries of a backup that has been checked.
type queues struct {
	*Service
	*contents
	file   io.ReaderAt
	frames reader
	report func()

	// The state of the present step.
	targets  []*target // those with pending entries
	size     int
	messages map[core.ID]*core.Message
	payloads map[int64][]byte // by the offset of their frame
}

func (s *Service) newQueues(c *contents, file io.ReaderAt, report func()) *queues {
	return &queues{
		Service: s, contents: c, file: file, report: report,
		frames:   reader{in: bufio.NewReaderSize(nil, 8<<10)},
		messages: make(map[core.ID]*core.Message), payloads: make(map[int64][]byte),
	}
}

var errChanged = errors.New("the file has changed since it was checked")

// entryAt returns the first entry from a frame on, without a payload that another frame has, and
// the offset behind it.
func (q *queues) entryAt(offset int64) (e storedEntry, next int64, err error) {
	f := &q.frames
	if f.Bytes != offset {
		var sum [4]byte // the checksum so far ends the frame before
		f.in.Reset(io.NewSectionReader(q.file, offset-4, math.MaxInt64-offset))
		if _, err := io.ReadFull(f.in, sum[:]); err != nil {
			return e, 0, f.failed(err)
		}
		f.Bytes = offset
		f.sum = binary.BigEndian.Uint32(sum[:])
	}
	for {
		rec, err := f.read()
		if err != nil {
			return e, 0, err
		}
		f.Bytes += int64(len(rec) + frameCost)
		if isEntry(rec[0]) || rec[0] == kindReference {
			r := codec.NewReader(rec[1:])
			e = readEntry(rec[0], r)
			if r.Err() != nil {
				return e, 0, errChanged
			}
			return e, f.Bytes, nil
		}
	}
}

// peek returns the next entry of a session, and the offset behind it.
func (q *queues) peek(t *target) (e storedEntry, next int64, err error) {
	for next = t.offset; err == nil && e.kind != kindEntry; {
		e, next, err = q.entryAt(next)
	}
	return e, next, err
}

// complete gives an entry its payload and its steady time. It shares the message with the other
// entries of the step.
func (q *queues) complete(e *storedEntry) error {
	m := e.Msg
	shiftMessage(m, -q.correction)
	e.Listed = e.Listed && q.b.StoresBroadcasts()
	if e.body != 0 {
		m.Payload = q.payloads[e.body]
		if m.Payload == nil {
			first, _, err := q.entryAt(e.body)
			if err != nil {
				return err
			}
			m.Payload = first.Msg.Payload
			q.payloads[e.body] = first.Msg.Payload
		}
	}
	q.size += m.Cost()
	if known := q.messages[m.ID]; known != nil && bytes.Equal(known.Payload, m.Payload) &&
		bytes.Equal(headOf(known), headOf(m)) {
		e.Msg = known
		q.size -= len(m.Payload)
	}
	q.messages[m.ID] = e.Msg
	return nil
}

// headOf returns the encoding of a message without its payload.
func headOf(m *core.Message) []byte {
	head := *m
	head.Payload = nil
	return record.AppendMessage(nil, &head)
}

// keepOnce reports whether an entry is restored. The backup may have found a message of a shared
// group in several places, so keepOnce records each such message, and keeps only its first copy.
// Copies that a member may have got at QoS 2 all stay.
func (q *queues) keepOnce(e *core.Entry) bool {
	if e.Share == "" || !e.IsRedeliverable() {
		return true
	}
	return q.ofGroup(e.Share).add(e.Msg.ID)
}

// readInFlight returns the entries of a session up to the last one that was sent.
func (q *queues) readInFlight(t *target) (list []core.Entry, err error) {
	for t.inFlight > 0 {
		var e storedEntry
		e, t.offset, err = q.peek(t)
		if err == nil {
			err = q.complete(&e)
		}
		if err != nil {
			return nil, err
		}
		if q.keepOnce(&e.Entry) {
			list = append(list, e.Entry)
		}
		t.inFlight--
		t.left--
	}
	return list, nil
}

// targetHeap has the sessions with entries, by the ID of the next one.
type targetHeap []*target

func isBefore(a, b core.ID) bool {
	return cmp.Or(cmp.Compare(a.Origin, b.Origin), cmp.Compare(a.Number, b.Number)) < 0
}

func (h *targetHeap) Len() int           { return len(*h) }
func (h *targetHeap) Less(i, j int) bool { return isBefore((*h)[i].next, (*h)[j].next) }
func (h *targetHeap) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *targetHeap) Push(t any)         { *h = append(*h, t.(*target)) } //nolint:forcetypeassert // only these

func (h *targetHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// restoreQueued gives the sessions their remaining entries.
func (q *queues) restoreQueued() error {
	waiting := targetHeap(slices.DeleteFunc(slices.Clone(q.sessions), func(t *target) bool {
		return t.left == 0
	}))
	for len(waiting) > 0 {
		t := heap.Pop(&waiting).(*target) //nolint:forcetypeassert // only these
		for ; t.left > 0; t.left-- {
			e, next, err := q.peek(t)
			if err != nil {
				return err
			}
			t.next = e.Msg.ID
			if len(waiting) > 0 && q.isShared(t.next) &&
				isBefore(waiting[0].next, t.next) {
				heap.Push(&waiting, t)
				break
			}
			t.offset = next
			if q.keepOnce(&e.Entry) {
				if err := q.add(t, &e); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// restoreGroupEntries gives each message of a group that has no session to a member. It is dropped
// if there is none.
func (q *queues) restoreGroupEntries() error {
	members := make(map[string][]*target)
	for _, t := range q.sessions {
		for _, sub := range t.Subscriptions {
			if sub.QoS > 0 && q.groups[sub.TopicFilter] != nil {
				members[sub.TopicFilter] = append(members[sub.TopicFilter], t)
			}
		}
	}
	for i, offset := range q.groupEntries {
		e, _, err := q.entryAt(offset)
		if err != nil {
			return err
		}
		group := members[e.Share]
		if len(group) == 0 || !q.ofGroup(e.Share).add(e.Msg.ID) {
			continue
		}
		t := group[i%len(group)]
		isMember := func(sub fsm.CopiedSubscription) bool {
			return sub.TopicFilter == e.Share && sub.QoS > 0
		}
		sub := t.Subscriptions[slices.IndexFunc(t.Subscriptions, isMember)]
		t.Last++
		e.Entry = core.Entry{
			Msg: e.Msg, Share: e.Share, Seq: t.Last, QoS: min(max(e.Msg.QoS, e.QoS), sub.QoS),
			SubIDs: sub.IDs, Retain: e.Msg.Retain && sub.RetainAsPublished,
		}
		if err := q.add(t, &e); err != nil {
			return err
		}
	}
	return nil
}

// add adds an unsent entry to the step, and ends the step if it is full.
func (q *queues) add(t *target, e *storedEntry) error {
	if err := q.complete(e); err != nil {
		return err
	}
	e.SharesBody = q.isShared(e.Msg.ID) && q.b.MayShareBody(e.Msg)
	e.Redelivered = e.Share != "" && !e.IsRedeliverable() // see keepOnce
	if len(t.pending) == 0 {
		q.targets = append(q.targets, t)
	}
	t.pending = append(t.pending, e.Entry)
	if q.size >= stepBytes {
		return q.endStep()
	}
	return nil
}

// endStep gives the sessions their pending entries, and returns when these are stored.
func (q *queues) endStep() error {
	ctx, cancel := context.WithTimeout(q.b.Life(), stepTimeout)
	defer cancel()
	for _, t := range q.targets {
		var err error
		if t.exists {
			err = q.appendTo(ctx, t, t.pending)
		} else if t.session != nil {
			fsm.MarkPossiblyDelivered(t.pending) // as in createSessions
			err = t.session.ImportEntries(t.pending, 0)
		}
		t.pending = nil
		if err != nil {
			return fmt.Errorf("session %q: %w", t.ClientID, err)
		}
	}
	q.beginStep()
	return errors.Join(ctx.Err(), q.b.FlushStore(ctx))
}

func (q *queues) beginStep() {
	q.targets = nil
	q.size = 0
	clear(q.messages)
	clear(q.payloads)
	q.report()
}
