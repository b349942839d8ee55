package session

import "github.com/shoalmq/shoal/packets"

// State is the state of an Entry's delivery.
type State byte

// The states, in the order in which an entry has them.
const (
	Queued   State = iota // not sent yet
	Sent                  // PUBLISH sent, waiting for PUBACK or PUBREC
	Released              // PUBREC received, waiting for PUBCOMP
	Done                  // the delivery has ended
)

// Source says why an Entry is in its queue.
type Source byte

// The sources, which are stored. Up to format level 8, all entries are FromSubscription.
const (
	FromSubscription Source = iota // or from a shared group, if the entry has a Share
	FromSend                       // the program has sent it to this client alone
	FromStream                     // the client reads a stream
)

// Entry is a message in the queue of a client.
type Entry struct {
	Msg *Message
	// SubIDs are the Subscription Identifiers of the subscriptions that matched. The slice does
	// not change.
	SubIDs []uint32
	Share  string // the TopicFilter "$share/…" of a shared subscription that matched, or ""
	// Seq is the number of the entry, which grows with every entry of the session. It is part of
	// the entry's key in storage.
	Seq               uint64
	PacketID          uint16 // 0 until it is first sent
	QoS               packets.QoS
	Retain            bool // the RETAIN flag to send
	State             State
	Source            Source
	PossiblyDelivered bool // it is Queued, but a failed node may already have sent it
	// Redelivered is set if another member of the shared group may have the message too: it comes
	// from such a member, or the session has come from another node.
	Redelivered bool
	// Fresh is set while the publisher may still publish the message again, because the exchange
	// of QoS 2 is not complete.
	Fresh bool
	// SharesBody is set if the store has the payload apart from the entry; see package sessionkv.
	SharesBody bool
	// Broadcast is set if many sessions get the message, and so share its memory. It is not stored.
	Broadcast bool
	// Listed is set if the session has taken the message from the fan-out log; see
	// limits.Part.
	Listed bool
	// counted is the cost of the message while it counts against the client's Receive Maximum on
	// this connection, and otherwise 0. So an acknowledgement need not read the message, which has
	// left the processor's cache by then.
	counted int32
}

// IsRedeliverable reports whether another member of the group may get an entry. It may not get a
// QoS 2 message that was sent to this client, or may have been sent by a failed node.
func (e *Entry) IsRedeliverable() bool {
	switch e.State {
	case Queued:
		return e.QoS < 2 || !e.PossiblyDelivered
	case Sent:
		return e.QoS == 1
	}
	return false
}

// IsDroppable reports whether an entry can end without a packet for the client. A QoS 2 message
// that a failed node may have sent cannot: the client keeps its packet identifier until it gets a
// PUBREL, and would take a later message for a copy [MQTT-4.3.3-10].
func (e *Entry) IsDroppable() bool { return e.State == Queued && !e.awaitsRelease() }

// listedOf returns the part of a cost that counts among the Listed entries.
func (e *Entry) listedOf(cost int) int {
	if e.Listed {
		return cost
	}
	return 0
}

// Why is the reason why an Entry has ended.
type Why byte

// The reasons why an Entry ends.
const (
	Acknowledged Why = iota // the client has acknowledged it
	Refused                 // the client answered with a reason code of 0x80 or more
	Expired                 // its Message Expiry Interval had passed before it was first sent
	TooLarge                // larger than the client's Maximum Packet Size
	Outside                 // its topic is not below the client's mount point
	QueueFull               // no room in the queue
	Withdrawn               // another entry of its shared group has the message
	Withheld                // the Gate, or the caller of Intercepted, did not allow it
	SentOnce                // it has QoS 0, and was sent
	InDoubt                 // it has QoS 0, and a failed node may have sent it
	Requeued                // a new entry at the end of the same queue has the message
	Removed                 // the caller of RemoveReserved knows why, and reports that
	Replaced                // a later entry has the same topic; see Latest
)

// String returns the name of the reason in metrics and events.
func (w Why) String() string {
	return [...]string{
		"acknowledged", "refused", "expired", "too_large", "outside", "queue_full",
		"withdrawn", "withheld", "sent_once", "in_doubt", "requeued", "removed", "replaced",
	}[w]
}

// Log is told every change, in order and with the session's lock held. It stores the changes and
// counts dropped messages. Its methods must not block, and must neither keep nor change the
// Entry.
type Log interface {
	Enqueued(e *Entry)
	Sent(e *Entry)
	PubRecReceived(e *Entry)
	Ended(e *Entry, why Why)
	Received(id uint16) // the packet identifier of a QoS 2 message is in use
	Completed(id uint16)
	Tenant() string // of the session; see RoomTeller
}
