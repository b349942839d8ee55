package history

import "time"

// Kind is the kind of an [Event].
type Kind string

// These are the packets that clients send and receive, and events of the connection and the
// cluster.
const (
	Connect     Kind = "connect"     // sent
	ConnAck     Kind = "connack"     // received
	Subscribe   Kind = "subscribe"   // sent
	SubAck      Kind = "suback"      // received
	Unsubscribe Kind = "unsubscribe" // sent
	UnsubAck    Kind = "unsuback"    // received
	Publish     Kind = "publish"     // sent
	PubAck      Kind = "puback"      // received, the end of a QoS 1 publish
	PubRec      Kind = "pubrec"      // received
	PubRel      Kind = "pubrel"      // sent
	PubComp     Kind = "pubcomp"     // received, the end of a QoS 2 publish
	Ping        Kind = "pingreq"     // sent
	Pong        Kind = "pingresp"    // received
	Disconnect  Kind = "disconnect"  // sent

	Deliver      Kind = "deliver"      // a PUBLISH was received
	Acknowledge  Kind = "acknowledge"  // the PUBACK or PUBREC of a delivery was sent
	Release      Kind = "release"      // the PUBREL of a delivery was received
	Complete     Kind = "complete"     // the PUBCOMP of a delivery was sent
	Disconnected Kind = "disconnected" // a DISCONNECT was received
	Closed       Kind = "closed"       // the connection ended; By says who ended it

	Fault Kind = "fault" // a fault was caused in the cluster
	Calm  Kind = "calm"  // there is no fault, and all nodes serve clients, until the next Fault
	// No earlier message can still become a retained one.
	Quiet   Kind = "quiet"
	Drained Kind = "drained" // everything that the connection should receive had time to arrive
	// Watched is the last event of presence that a watcher has got for Client, when all connections
	// are drained. Node is where the client is online, or "".
	Watched Kind = "watched"
	// Limit is a limit of queues that holds for the whole history. With Messages, it is that of the
	// queue of Client. With Bytes, it is that of a tenant, and Client is the tenant's prefix.
	Limit Kind = "limit"
)

// These are the values of Event.By.
const (
	ByClient = "client"
	ByPeer   = "peer" // the broker or the network
)

// FaultKill is the Fault for a node that was killed. Checks that excuse lost nodes look for it.
const FaultKill = "kill"

// These are the Faults for a node that starts to stop gracefully, that will stop when another one
// has joined in its place, and that is started again.
const (
	FaultStop    = "stop"
	FaultReplace = "replace"
	FaultStart   = "start"
)

// These are the Faults for a node that is cut off from all others, once or as one of several times
// in a row, and for the end of that.
const (
	FaultPartition = "partition"
	FaultFlaky     = "flaky"
	FaultHeal      = "heal"
)

// FaultPacketLoss is the Fault for links between nodes that lose packets. In the meantime, running
// nodes may be evicted.
const FaultPacketLoss = "packet-loss"

// FaultClock is the Fault for a node whose clock is set wrong.
const FaultClock = "clock"

// FaultLoseAll is the Fault after all nodes were killed and have lost their data. They have lost
// which exchanges of QoS 2 with publishers were not finished.
const FaultLoseAll = "lose-all"

// Event is one event of a history. Its fields have the names of the packet's fields. Fields that do
// not belong to its Kind are zero.
type Event struct {
	At     time.Duration `json:"at"` // nanoseconds since the history began
	Kind   Kind          `json:"kind"`
	Client string        `json:"client,omitempty"`
	Conn   int           `json:"conn,omitempty"` // number of the connection in the history, from 1
	Node   string        `json:"node,omitempty"`

	PacketID uint16 `json:"packet_id,omitempty"`
	Code     int    `json:"code,omitempty"`  // the ReasonCode
	Codes    []int  `json:"codes,omitempty"` // the ReasonCodes of a SUBACK or UNSUBACK

	CleanStart     bool  `json:"clean_start,omitempty"`
	SessionPresent bool  `json:"session_present,omitempty"`
	Will           *Will `json:"will,omitempty"`
	// SessionExpiry is the Session Expiry Interval in seconds. A CONNACK or DISCONNECT may have
	// none.
	SessionExpiry *uint32 `json:"session_expiry,omitempty"`

	// The subscriptions of a SUBSCRIBE, or the filters of an UNSUBSCRIBE.
	Subscriptions []Subscription `json:"subscriptions,omitempty"`

	Topic    string `json:"topic,omitempty"`
	QoS      int    `json:"qos,omitempty"`
	Dup      bool   `json:"dup,omitempty"`
	Retain   bool   `json:"retain,omitempty"`
	Message  string `json:"message,omitempty"`  // name of the message, from its payload
	Empty    bool   `json:"empty,omitempty"`    // the payload is empty, so the message has no name
	Expires  bool   `json:"expires,omitempty"`  // the message has a Message Expiry Interval
	Corrupt  string `json:"corrupt,omitempty"`  // what is wrong with a received payload
	Bytes    int    `json:"bytes,omitempty"`    // the size of the payload, or a Limit
	Messages int    `json:"messages,omitempty"` // a Limit
	// Asked is set in a Drained that follows an answer to the client, such as a PINGRESP. Only
	// messages that were acknowledged before the client had asked must have arrived.
	Asked bool `json:"asked,omitempty"`

	By string `json:"by,omitempty"` // who ended the connection
	// Why the connection ended, or details of the fault, for the reader.
	Reason string `json:"reason,omitempty"`
	Fault  string `json:"fault,omitempty"` // name of the fault, in one word
}

// Will is the will of a CONNECT.
type Will struct {
	Topic   string `json:"topic"`
	QoS     int    `json:"qos,omitempty"`
	Retain  bool   `json:"retain,omitempty"`
	Message string `json:"message,omitempty"`
	Empty   bool   `json:"empty,omitempty"`
	Delay   uint32 `json:"delay,omitempty"` // Will Delay Interval in seconds
}

// Subscription is a filter of a SUBSCRIBE or UNSUBSCRIBE.
type Subscription struct {
	TopicFilter       string `json:"filter"`
	QoS               int    `json:"qos,omitempty"`
	NoLocal           bool   `json:"no_local,omitempty"`
	RetainAsPublished bool   `json:"retain_as_published,omitempty"`
	RetainHandling    int    `json:"retain_handling,omitempty"`
}

// History is a list of events in the order in which they were recorded.
type History []Event

// failed reports whether a reason code means an error.
func failed(code int) bool { return code >= 0x80 }
