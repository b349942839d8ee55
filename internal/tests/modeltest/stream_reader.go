package modeltest

import (
	"fmt"
	"slices"
	"time"

	"github.com/shoalmq/shoal/topics"
)

// Reader is the model of a client that has at most one subscription to a stream. It checks one rule:
// between two messages that the reader gets, each stored message that it has asked for is denied, has
// expired, or is covered by the notice of a gap. A notice covers only what the broker may have removed.
type Reader struct {
	stream  *Stream
	history *history
	name    string
	// A handler is told of no gap, and the model does not know when it starts anew on some node.
	isHandler bool

	filter string // "" without a subscription
	first  int    // it has asked for no earlier message
	// A reader that asks for the oldest message is not told of those that go until graceUntil.
	graceUntil time.Time
	// got is the place after all that the present connection has got. The next connection goes on at
	// acknowledged.
	got, acknowledged Place
	lastGot           int          // the last message on this connection, or -1
	repeatsBelow      int          // acknowledged messages below this number may come again
	spared            map[int]bool // the broker may have passed over these messages

	isConnected bool
	wasSmall    bool     // a connection has had a Maximum Packet Size
	waits       bool     // it lacks the right to read history
	denied      []string // filters; there are two while the rights change
}

// grace is how long after its start a reader is not told that the oldest message is gone.
const grace = time.Second + slack

// Place is how far a reader has come.
type Place struct {
	next   int  // the number after that of its last message
	isTold bool // it has got the notice of a gap since then
}

// NewReader returns a reader that has no connection and no subscription.
func (s *Stream) NewReader(name, tenant string) *Reader {
	r := &Reader{stream: s, history: s.historyOf(tenant), name: name}
	r.history.readers = append(r.history.readers, r)
	return r
}

// NewHandler returns a reader for a Handler that reads all messages of a tenant.
func (s *Stream) NewHandler(tenant string) *Reader {
	r := s.NewReader("the handler", tenant)
	r.isHandler = true
	r.Subscribe("#", "", time.Time{})
	return r
}

// Connect starts a connection, which has a Maximum Packet Size if it is small.
func (r *Reader) Connect(isSmall bool) {
	r.isConnected = true
	r.wasSmall = r.wasSmall || isSmall
	r.got = r.acknowledged
	r.lastGot = -1
	r.noteDenied()
}

// Disconnect ends the connection.
func (r *Reader) Disconnect() { r.isConnected = false }

// IsSubscribed reports whether the reader has a subscription.
func (r *Reader) IsSubscribed() bool { return r.filter != "" }

// Unsubscribe ends the subscription.
func (r *Reader) Unsubscribe() { r.filter = "" }

// Subscribe starts a subscription, and returns its START. The start is latest, last for the last
// five messages, position for those after the last acknowledged one, or "" for all.
func (r *Reader) Subscribe(filter, start string, now time.Time) (level string) {
	messages := r.history.messages
	r.filter = filter
	r.first = 0
	r.graceUntil = now.Add(Unlimited)
	next := 0
	switch last := r.acknowledged.next - 1; {
	case start == "latest":
		level = "$from=latest"
		next = len(messages)
		r.first = next
		r.graceUntil = time.Time{}
	case start == "last":
		level = "$last=5"
		next = len(messages)
		for count := 0; next > 0 && count < 5; next-- {
			if topics.Match(filter, messages[next-1].Topic) {
				count++
			}
		}
	case start == "position" && last >= 0 && messages[last].position != 0:
		level = fmt.Sprint("$from=", messages[last].position+1)
		next = last + 1
		r.first = next
		r.graceUntil = time.Time{}
	}
	r.got = Place{next: next}
	r.acknowledged = r.got
	r.lastGot = -1
	r.repeatsBelow = 0
	if level == "$last=5" {
		r.repeatsBelow = next // those that are not stored do not count
	}
	r.spared = make(map[int]bool)
	r.noteDenied()
	return level
}

// Subscribed says that the broker has found the start, which can take a while after a fault.
func (r *Reader) Subscribed(now time.Time) {
	if !r.graceUntil.IsZero() {
		r.graceUntil = now.Add(grace)
	}
}

// SpareAll says that the reader need not get any of the messages so far.
func (r *Reader) SpareAll() {
	for number := range r.history.messages {
		r.spared[number] = true
	}
}

// SetDenied gives the filter of the topics that the reader may not read, or "". During a change it
// takes both the old and the new one.
func (r *Reader) SetDenied(filters ...string) {
	r.denied = filters
	r.noteDenied()
}

// SetWaits says whether the reader lacks the right to read history. It then gets and loses nothing.
func (r *Reader) SetWaits(waits bool) { r.waits = waits }

// noteDenied notes the messages that the broker may pass over now. Permissions are decided when a
// message leaves, so a reader that is offline loses nothing by them.
func (r *Reader) noteDenied() {
	if !r.isConnected || !r.IsSubscribed() {
		return
	}
	for number, m := range r.history.messages {
		if slices.ContainsFunc(r.denied, m.matches) {
			r.spared[number] = true
		}
	}
}

func (m *StreamMessage) matches(filter string) bool {
	return filter != "" && topics.Match(filter, m.Topic)
}

// Delivery is a message of the stream as a reader gets it.
type Delivery struct {
	Number   int
	Topic    string
	Position uint64
	IsDup    bool
	At       time.Time
}

// Got judges a message, and returns the place for Acknowledge.
func (r *Reader) Got(d Delivery) (Place, error) {
	if d.Number >= len(r.history.messages) || r.history.messages[d.Number].Topic != d.Topic {
		return r.got, fmt.Errorf("unknown message: %s gets m%d on %s", r.name, d.Number, d.Topic)
	}
	if err := r.history.setPosition(d.Number, d.Position); err != nil {
		return r.got, err
	}
	if fault := r.faultOf(d); fault != "" {
		return r.got, fmt.Errorf("%s: %s gets m%d", fault, r.name, d.Number)
	}
	if missed, found := r.firstDue(d.Number, d.At); found {
		fault := "silent gap"
		if r.got.isTold || r.isHandler {
			fault = "lost message"
		}
		return r.got, fmt.Errorf("%s: %s gets m%d, and lacks m%d", fault, r.name, d.Number, missed)
	}
	r.lastGot = d.Number
	r.got = Place{next: max(r.got.next, d.Number+1)}
	return r.got, nil
}

// faultOf says why the reader must not get a message, or returns "".
func (r *Reader) faultOf(d Delivery) string {
	m := r.history.messages[d.Number]
	age := d.At.Sub(m.Acknowledged) - slack
	isAllowedBy := func(denied string) bool { return !m.matches(denied) }
	switch {
	case !m.matches(r.filter) || d.Number < r.first:
		return "not asked for"
	case r.waits, len(r.denied) > 0 && !slices.ContainsFunc(r.denied, isAllowedBy):
		return "denied"
	case age > m.maxAge:
		return "too old"
	case m.Lifetime != 0 && age > m.Lifetime && !d.IsDup: // a delivery that has begun is completed
		return "expired"
	case r.isHandler:
	case d.Number <= r.lastGot:
		return "out of order"
	case d.Number < r.got.next && d.Number >= r.repeatsBelow:
		return "copy"
	}
	return ""
}

// GotGap judges the notice of a gap, and returns the place for Acknowledge.
func (r *Reader) GotGap(at time.Time) (Place, error) {
	r.stream.markRemovable(at)
	if !r.history.wasLost && !slices.ContainsFunc(r.history.messages[r.first:], r.mayMiss) {
		return r.got, fmt.Errorf("needless notice: %s is told of a gap, and nothing is gone", r.name)
	}
	r.got.isTold = true
	return r.got, nil
}

func (r *Reader) mayMiss(m *StreamMessage) bool {
	return !m.removable.IsZero() || m.IsLarge && r.wasSmall
}

// Acknowledge says that the client has acknowledged the packet that had brought it to a place.
func (r *Reader) Acknowledge(p Place) {
	r.acknowledged = p
	r.graceUntil = time.Time{}
}

// Due returns an error if the reader still lacks a message, or the notice that it is gone.
func (r *Reader) Due(now time.Time) error {
	if r.waits {
		return nil
	}
	if missed, found := r.firstDue(len(r.history.messages), now); found {
		return fmt.Errorf("missing: %s gets neither m%d nor a notice that covers it", r.name, missed)
	}
	return nil
}

// firstDue returns the first message before a number that the reader lacks without a reason.
func (r *Reader) firstDue(before int, now time.Time) (number int, found bool) {
	r.stream.markRemovable(now)
	for number := r.got.next; number < before; number++ {
		switch m := r.history.messages[number]; {
		case m.IsOptional, !m.matches(r.filter), r.spared[number]:
		case m.Lifetime != 0 && now.Sub(m.Sent) >= m.Lifetime-slack:
		case (r.got.isTold || r.isHandler) && r.mayMiss(m):
		case r.lastGot < 0 && m.isRemovableAt(r.graceUntil):
		default:
			return number, true
		}
	}
	return 0, false
}
