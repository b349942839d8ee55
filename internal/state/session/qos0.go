package session

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/packets"
)

// The files qos0*.go keep the QoS 0 messages that wait for one connection. They have no place in
// the session's queue. A QoS0Queue has those for a client that reads slowly, and a QoS0Deferred
// those that wait for a check.
//
// Nothing can pass what is in the outbox, or be taken out of it. So if the client reads more slowly
// than messages come, the outbox gets only what the QoS0Link carries in a moment, and the rest
// waits in the QoS0Queue. Answers to the client's own packets pass it, and later QoS 1 and 2
// messages stay behind it.
//
// If messages still come faster than they leave when the oldest one has waited for Limits.QoS0Wait,
// the client will not catch up. From then until the QoS0Queue is empty, messages of that age are
// dropped. A burst that is over gets four times as long.
//
// Times are in Unix nanoseconds.

const (
	burstWaitFactor = 4
	itemCost        = 64
)

// QoS0Queue has the messages for a slow client. The zero value is empty, and has the size of a
// pointer.
type QoS0Queue struct {
	w *waiting // nil while it is empty
}

type waiting struct {
	items []item
	bytes int
	// growth is by how many bytes the queue has grown since a time, and grew whether it did in the
	// period before that.
	growth           int
	since            int64
	grew, overloaded bool
}

func (w *waiting) add(bytes int) { w.bytes, w.growth = w.bytes+bytes, w.growth+bytes }

// item is one entry, or several encoded packets that have come at about the same time.
type item struct {
	entry  *Entry
	frames []byte
	share  string // Entry.Share of the frames
	QoS0Arrival
}

// QoS0Arrival says when a message has come.
type QoS0Arrival struct {
	At    int64
	After uint64 // the last entry of the session's queue that came before it
}

func (it *item) size() int {
	if it.entry != nil {
		return it.entry.Msg.Cost()
	}
	return len(it.frames) + itemCost
}

// IsEmpty reports whether no message waits.
func (q *QoS0Queue) IsEmpty() bool { return q.w == nil }

// IsOverloaded reports whether the client will not catch up.
func (q *QoS0Queue) IsOverloaded() bool { return q.w != nil && q.w.overloaded }

// Bytes returns the cost of the messages.
func (q *QoS0Queue) Bytes() int {
	if q.w == nil {
		return 0
	}
	return q.w.bytes
}

// Memory returns the bytes that the encoded messages take, and calls fn for each of the others.
func (q *QoS0Queue) Memory(fn func(*Message)) (bytes int64) {
	if q.w == nil {
		return 0
	}
	for _, it := range q.w.items {
		bytes += int64(cap(it.frames))
		if it.entry != nil {
			fn(it.entry.Msg)
		}
	}
	return bytes
}

// First returns the QoS0Arrival of the oldest message. q is not empty.
func (q *QoS0Queue) First() QoS0Arrival { return q.w.items[0].QoS0Arrival }

// Push adds a message that is encoded when it is sent.
func (q *QoS0Queue) Push(e *Entry, a QoS0Arrival) { q.push(item{entry: new(*e), QoS0Arrival: a}) }

// PushFrame adds a copy of an encoded PUBLISH without a Topic Alias.
func (q *QoS0Queue) PushFrame(frame []byte, share string, a QoS0Arrival) {
	q.push(item{frames: append([]byte(nil), frame...), share: share, QoS0Arrival: a})
}

// JoinFrame is a cheaper PushFrame for a message that may be sent and dropped together with the
// last one. It returns false for any other.
func (q *QoS0Queue) JoinFrame(frame []byte, share string, a QoS0Arrival) bool {
	if q.w == nil {
		return false
	}
	last := &q.w.items[len(q.w.items)-1]
	if last.entry != nil || len(last.frames) >= leastShare || a.At-last.At >= int64(moment) ||
		last.After != a.After || last.share != share {
		return false
	}
	last.frames = append(last.frames, frame...)
	q.w.add(len(frame))
	return true
}

func (q *QoS0Queue) push(it item) {
	if q.w == nil {
		q.w = &waiting{since: it.At}
	}
	q.w.items = append(q.w.items, it)
	q.w.add(it.size())
}

func (q *QoS0Queue) pop() item {
	w := q.w
	it := w.items[0]
	w.items[0], w.items = item{}, w.items[1:]
	w.add(-it.size())
	if len(w.items) == 0 {
		q.w = nil
	}
	return it
}

// Pop takes the oldest messages out of a QoS0Queue that is not empty. If they are encoded, it
// appends them to out and returns nil. Otherwise it is one, which the caller must encode.
func (q *QoS0Queue) Pop(out *outbox.Buffer) *Entry {
	it := q.pop()
	eachFrame(it.frames, func(frame, _ []byte) { out.Append(frame) })
	return it.entry
}

// DropStale drops the messages that have waited too long. wait is Limits.QoS0Wait.
func (q *QoS0Queue) DropStale(now int64, wait time.Duration, dropped func(topic string)) {
	if q.w != nil {
		q.dropBefore(q.w.oldestKept(now, wait), dropped)
	}
}

// oldestKept returns the time before which messages are dropped.
func (w *waiting) oldestKept(now int64, wait time.Duration) int64 {
	period := int64(wait / 4)
	if now-w.since >= period {
		w.grew = w.growth > 0
		w.growth = 0
		w.since = now
	}
	oldest, newest := w.items[0].At, w.items[len(w.items)-1].At
	w.overloaded = w.overloaded || w.grew && now-oldest > int64(wait) && now-newest <= period
	if w.overloaded || wait > math.MaxInt64/burstWaitFactor {
		return now - int64(wait)
	}
	return now - burstWaitFactor*int64(wait)
}

// DropPart drops the oldest part of the messages, from 0 to 1, and at least one.
func (q *QoS0Queue) DropPart(part float64, dropped func(topic string)) {
	if w := q.w; w != nil {
		q.dropBefore(w.items[int(part*float64(len(w.items)-1))].At+1, dropped)
	}
}

// DropAll drops all messages.
func (q *QoS0Queue) DropAll(dropped func(topic string)) { q.dropBefore(math.MaxInt64, dropped) }

func (q *QoS0Queue) dropBefore(at int64, dropped func(topic string)) {
	for q.w != nil && q.First().At < at {
		it := q.pop()
		if it.entry != nil {
			dropped(it.entry.Msg.TopicName)
		}
		eachFrame(it.frames, func(_, body []byte) { dropped(topicOf(body)) })
	}
}

// DropIf removes the messages for which drop returns true. Of an encoded message, drop gets only
// the topic and the group.
func (q *QoS0Queue) DropIf(drop func(*Entry) bool) {
	w := q.w
	if w == nil {
		return
	}
	var stay []item
	for _, it := range w.items {
		w.add(-it.size())
		var frames []byte
		eachFrame(it.frames, func(frame, body []byte) {
			m := Message{TopicName: topicOf(body)}
			if !drop(&Entry{Msg: &m, Share: it.share}) {
				frames = append(frames, frame...)
			}
		})
		it.frames = frames
		if frames != nil || it.entry != nil && !drop(it.entry) {
			stay = append(stay, it)
			w.add(it.size())
		}
	}
	w.items = stay
	if stay == nil {
		q.w = nil
	}
}

func topicOf(body []byte) string { return string(body[2:][:binary.BigEndian.Uint16(body)]) }

func eachFrame(frames []byte, fn func(frame, body []byte)) {
	for len(frames) > 0 {
		h, _ := packets.ParseFixedHeader(frames) // the broker has encoded it
		frame := frames[:h.Size+h.Remaining]
		fn(frame, frame[h.Size:])
		frames = frames[len(frame):]
	}
}
