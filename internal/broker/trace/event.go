package trace

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// The values of Event.Kind, which are those of shoal.TraceKind.
const (
	PacketIn     = "packet_in"
	PacketOut    = "packet_out"
	Routed       = "routed"
	Forwarded    = "forwarded"
	Received     = "received"
	Delivered    = "delivered"
	Skipped      = "skipped"
	Acknowledged = "acknowledged"
	Dropped      = "dropped"
	Refused      = "refused"
	Closed       = "closed"
	Gap          = "gap"
)

// NoSubscribers is the Reason of a message that was routed to nobody.
const NoSubscribers = "no_subscribers"

// Event is the internal form of shoal.TraceEvent.
type Event struct {
	Time        time.Time
	Node        string
	Kind        string
	Text        string
	ClientID    string
	Address     string
	Publisher   string
	Peer        string
	Packet      string
	PacketID    uint16
	ReasonCode  packets.ReasonCode
	Reason      string
	Topic       string
	TopicFilter string
	QoS         packets.QoS
	Retain      bool
	Size        int
	Payload     []byte
}

// cost returns the approximate memory of an event, in bytes.
func (e *Event) cost() int {
	return 256 + len(e.Text) + len(e.ClientID) + len(e.Publisher) + len(e.Topic) +
		len(e.TopicFilter) + len(e.Payload)
}

// sentence returns the Text of an event. Until then, Text has only what the other fields do not
// say.
func (e *Event) sentence() string {
	message := fmt.Sprintf("the message on %q", e.Topic)
	client := "the program"
	if e.ClientID != "" {
		client = fmt.Sprintf("%q", e.ClientID)
	}
	var text string
	switch e.Kind {
	case PacketIn, PacketOut:
		return e.packetSentence()
	case Routed:
		text = message + " was routed to its subscribers"
		if e.Reason == NoSubscribers {
			text = message + " matches no subscription"
		}
	case Forwarded:
		text = fmt.Sprintf("%s is sent to node %s", message, e.Peer)
	case Received:
		text = fmt.Sprintf("%s has come from node %s", message, e.Peer)
	case Delivered:
		text = fmt.Sprintf("%s takes %s through %q with QoS %d", client, message, e.TopicFilter, e.QoS)
	case Skipped:
		text = fmt.Sprintf("%s does not take %s through %q: %s", client, message, e.TopicFilter,
			cmp.Or(e.Reason, "it has had it, or its session is moving or has ended"))
	case Acknowledged:
		text = fmt.Sprintf("%s has acknowledged %s", client, message)
	case Dropped:
		text = fmt.Sprintf("%s was dropped: %s", message, e.Reason)
		if e.ClientID != "" {
			text = fmt.Sprintf("%s was dropped for %s: %s", message, client, e.Reason)
		}
	case Refused:
		text = fmt.Sprintf("%s may not subscribe to %q", client, e.TopicFilter)
	default:
		return e.Text
	}
	if e.Text != "" {
		text += ": " + e.Text
	}
	return text
}

func (e *Event) packetSentence() string {
	var b strings.Builder
	b.WriteString(e.Packet)
	if e.Kind == PacketIn {
		fmt.Fprintf(&b, " from %q", e.ClientID)
	} else {
		fmt.Fprintf(&b, " to %q", e.ClientID)
	}
	if e.PacketID != 0 {
		fmt.Fprintf(&b, ", packet %d", e.PacketID)
	}
	if about := e.Topic + e.TopicFilter; about != "" {
		fmt.Fprintf(&b, ", %q", about)
	}
	if e.Packet == packets.TypePublish.String() {
		fmt.Fprintf(&b, ", QoS %d, %d bytes", e.QoS, e.Size)
	}
	if e.Retain {
		b.WriteString(", RETAIN")
	}
	if e.Text != "" {
		b.WriteString(", " + e.Text)
	}
	return b.String()
}

// Buffer holds events until they are read. It is limited, and reports the events for which it had
// no room by a Gap at their place. It has no lock.
type Buffer struct {
	MaxBytes int

	events []Event
	bytes  int
	lost   int    // since the last event in events
	lostOn string // the node of the last lost event
}

// Len returns the number of events that Pop will return.
func (b *Buffer) Len() int { return len(b.events) + min(b.lost, 1) }

// IsFull reports whether Push loses its event.
func (b *Buffer) IsFull() bool { return b.bytes >= b.MaxBytes }

// Push adds an event, unless the buffer is full.
func (b *Buffer) Push(e *Event) {
	if b.IsFull() {
		b.lost++
		b.lostOn = e.Node
		return
	}
	b.pushGap()
	b.events = append(b.events, *e)
	b.bytes += e.cost()
}

func (b *Buffer) pushGap() {
	if b.lost == 0 {
		return
	}
	gap := Event{
		Time: time.Now(), Node: b.lostOn, Kind: Gap,
		Text: fmt.Sprintf("%d events were lost, because they came faster than they were read; "+
			"trace less", b.lost),
	}
	b.events = append(b.events, gap)
	b.bytes += gap.cost()
	b.lost = 0
}

// Pop removes the oldest event. Len must not be 0.
func (b *Buffer) Pop() Event {
	if len(b.events) == 0 {
		b.pushGap()
	}
	e := b.events[0]
	b.events[0] = Event{}
	b.events = b.events[1:]
	b.bytes -= e.cost()
	return e
}
