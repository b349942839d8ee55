package monitor

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// The values of TraceEvent.Kind, which are those of shoal.TraceKind.
const (
	TracePacketIn     = "packet_in"
	TracePacketOut    = "packet_out"
	TraceRouted       = "routed"
	TraceForwarded    = "forwarded"
	TraceReceived     = "received"
	TraceDelivered    = "delivered"
	TraceSkipped      = "skipped"
	TraceAcknowledged = "acknowledged"
	TraceDropped      = "dropped"
	TraceRefused      = "refused"
	TraceClosed       = "closed"
	TraceGap          = "gap"
)

// NoSubscribers is the Reason of a message that was routed to nobody.
const NoSubscribers = "no_subscribers"

// TraceEvent is the internal form of shoal.TraceEvent.
type TraceEvent struct {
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
func (e *TraceEvent) cost() int {
	return 256 + len(e.Text) + len(e.ClientID) + len(e.Publisher) + len(e.Topic) +
		len(e.TopicFilter) + len(e.Payload)
}

// sentence returns the Text of an event. Until then, Text has only what the other fields do not
// say.
func (e *TraceEvent) sentence() string {
	message := fmt.Sprintf("the message on %q", e.Topic)
	client := "the application"
	if e.ClientID != "" {
		client = fmt.Sprintf("%q", e.ClientID)
	}
	var text string
	switch e.Kind {
	case TracePacketIn, TracePacketOut:
		return e.packetSentence()
	case TraceRouted:
		text = message + " was routed to its subscribers"
		if e.Reason == NoSubscribers {
			text = message + " matches no subscription"
		}
	case TraceForwarded:
		text = fmt.Sprintf("%s is sent to node %s", message, e.Peer)
	case TraceReceived:
		text = fmt.Sprintf("%s has come from node %s", message, e.Peer)
	case TraceDelivered:
		text = fmt.Sprintf("%s takes %s through %q with QoS %d", client, message, e.TopicFilter, e.QoS)
	case TraceSkipped:
		text = fmt.Sprintf("%s does not take %s through %q: %s", client, message, e.TopicFilter,
			cmp.Or(e.Reason, "it has had it, or its session is moving or has ended"))
	case TraceAcknowledged:
		text = fmt.Sprintf("%s has acknowledged %s", client, message)
	case TraceDropped:
		text = fmt.Sprintf("%s was dropped: %s", message, e.Reason)
		if e.ClientID != "" {
			text = fmt.Sprintf("%s was dropped for %s: %s", message, client, e.Reason)
		}
	case TraceRefused:
		text = fmt.Sprintf("%s may not subscribe to %q", client, e.TopicFilter)
	default:
		return e.Text
	}
	if e.Text != "" {
		text += ": " + e.Text
	}
	return text
}

func (e *TraceEvent) packetSentence() string {
	var b strings.Builder
	b.WriteString(e.Packet)
	if e.Kind == TracePacketIn {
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

// TraceBuffer holds events until they are read. It is limited, and reports the events for which it
// had no space by a TraceGap at their place. It has no lock.
type TraceBuffer struct {
	MaxBytes int

	events []TraceEvent
	bytes  int
	lost   int    // since the last event in events
	lostOn string // the node of the last lost event
}

// Len returns the number of events that Pop will return.
func (b *TraceBuffer) Len() int { return len(b.events) + min(b.lost, 1) }

// isFull reports whether Push loses its event.
func (b *TraceBuffer) isFull() bool { return b.bytes >= b.MaxBytes }

// Push adds an event, unless the buffer is full.
func (b *TraceBuffer) Push(e *TraceEvent) {
	if b.isFull() {
		b.lost++
		b.lostOn = e.Node
		return
	}
	b.pushGap()
	b.events = append(b.events, *e)
	b.bytes += e.cost()
}

func (b *TraceBuffer) pushGap() {
	if b.lost == 0 {
		return
	}
	gap := TraceEvent{
		Time: time.Now(), Node: b.lostOn, Kind: TraceGap,
		Text: fmt.Sprintf("%d events were lost, because they came faster than they were read; "+
			"trace less", b.lost),
	}
	b.events = append(b.events, gap)
	b.bytes += gap.cost()
	b.lost = 0
}

// Pop removes the oldest event. Len must not be 0.
func (b *TraceBuffer) Pop() TraceEvent {
	if len(b.events) == 0 {
		b.pushGap()
	}
	e := b.events[0]
	b.events[0] = TraceEvent{}
	b.events = b.events[1:]
	b.bytes -= e.cost()
	return e
}
