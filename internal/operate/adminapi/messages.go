package adminapi

import (
	"time"
	"unicode/utf8"
)

// Payload is a payload: as text if it is valid UTF-8, and otherwise in base64.
type Payload struct {
	UTF8   string `json:"payload,omitempty" audit:"-" doc:"the payload, if it is UTF-8"`
	Binary []byte `json:"payload_base64,omitempty" audit:"-" doc:"the payload, if it is not"`
}

// PayloadOf returns the Payload for the start of a payload of size bytes.
func PayloadOf(data []byte, size int) Payload {
	text := data
	for cut := 1; cut < utf8.UTFMax && size > len(data) && !utf8.Valid(text); cut++ {
		text = text[:len(text)-1] // it may end within a character
	}
	if utf8.Valid(text) && (len(text) > 0 || len(data) == 0) {
		return Payload{UTF8: string(text)}
	}
	return Payload{Binary: data}
}

// Data returns the bytes of the payload.
func (p Payload) Data() []byte { return append([]byte(p.UTF8), p.Binary...) }

// Properties are the MQTT 5 properties of a message.
type Properties struct {
	ContentType     string         `json:"content_type,omitempty"`
	ResponseTopic   string         `json:"response_topic,omitempty"`
	CorrelationData []byte         `json:"correlation_data,omitempty" audit:"-"`
	UserProperties  []UserProperty `json:"user_properties,omitempty" audit:"-"`
}

// UserProperty is a User Property of a message.
type UserProperty struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// Message is a message that the broker holds or has seen.
type Message struct {
	Topic        string    `json:"topic"`
	QoS          int       `json:"qos"`
	Retain       bool      `json:"retain"`
	Publisher    string    `json:"publisher" doc:"ClientID; empty for the application and the HTTP API"`
	User         string    `json:"user,omitempty" doc:"whom the broker has authenticated as the publisher"`
	Size         int       `json:"size" doc:"of the whole payload, of which a response has at most 64 KiB"`
	ExpiresAt    time.Time `json:"expires_at,omitzero"`
	Age          float64   `json:"age" doc:"seconds since it was published"`
	AgeIsMinimum bool      `json:"age_is_minimum,omitempty" doc:"the age counts from a restart or a failover"`
	Payload
	Properties
}

// Published says what a message with RETAIN and without a payload has done.
type Published struct {
	DeletedRetained bool `json:"deleted_retained,omitempty" doc:"it has deleted the retained message of its topic"`
}

// PublishRequest publishes a message.
type PublishRequest struct {
	Topic  string `json:"topic"`
	QoS    uint8  `json:"qos,omitempty"`
	Retain bool   `json:"retain,omitempty"`
	Expiry uint32 `json:"expiry,omitempty" doc:"Message Expiry Interval in seconds"`
	Payload
	Properties
}

// RetainedQuery selects retained messages.
type RetainedQuery struct {
	Filter   string `json:"filter,omitempty" doc:"topic filter; default: all"`
	Payloads bool   `json:"payloads,omitempty" doc:"needs the role read"`
	Paging
}

// FilterRef is a topic filter.
type FilterRef struct {
	Filter string `json:"filter" doc:"topic filter"`
}

// LevelQuery selects the levels below one level of the tree of retained messages.
type LevelQuery struct {
	Prefix string `json:"prefix,omitempty" doc:"the topic of the level and a slash; default: the first levels"`
	Paging
}

// Level is a level in the tree of retained messages.
type Level struct {
	Name     string `json:"name"`
	Topic    string `json:"topic"`
	Retained bool   `json:"retained" doc:"the topic itself has a message"`
	Children int    `json:"children"`
	Messages int    `json:"messages" doc:"at and below this level"`
	Bytes    int64  `json:"bytes"`
}

// ExplainRequest describes a message and its intended recipient.
type ExplainRequest struct {
	ClientID  string `json:"client_id" doc:"of the recipient"`
	Topic     string `json:"topic"`
	QoS       string `json:"qos,omitempty" enum:"0 1 2" doc:"default 1"`
	Retain    bool   `json:"retain,omitempty"`
	Size      int    `json:"size,omitempty" doc:"of the payload, in bytes"`
	Publisher string `json:"publisher,omitempty" doc:"ClientID of the publisher, whose permissions are then checked too"`
}

// Explanation says whether a message would reach a client, and why not.
type Explanation struct {
	Verdict  string         `json:"verdict" enum:"delivered queued maybe not_delivered"`
	Cause    string         `json:"cause,omitempty" doc:"such as no_matching_filter, subscribe_denied or queue_full"`
	Summary  string         `json:"summary"`
	Lost     string         `json:"lost,omitempty" doc:"says how many earlier messages were dropped and why, whatever happens to a new one"`
	Findings []Finding      `json:"findings" doc:"all checks, in the order in which a message meets them"`
	Client   *Client        `json:"client,omitempty"`
	Matching []Subscription `json:"matching"`
	Nearest  string         `json:"nearest,omitempty" doc:"the client's filter that is most like the topic"`
	QoS      int            `json:"qos" doc:"with which the client would get the message"`
	Drops    []Drop         `json:"drops"`
	Takers
}

// Finding is the result of one check.
type Finding struct {
	Verdict string `json:"verdict" enum:"delivered queued maybe not_delivered"`
	Cause   string `json:"cause,omitempty"`
	Text    string `json:"text"`
}

// TraceRequest says what a trace follows. It needs a ClientID, an address or a filter.
type TraceRequest struct {
	ClientID     string `json:"client_id,omitempty"`
	Address      string `json:"address,omitempty" doc:"IP address or network"`
	Filter       string `json:"filter,omitempty" doc:"topic filter"`
	Seconds      int    `json:"seconds,omitempty" doc:"default 60, at most 3600"`
	MaxEvents    int    `json:"max_events,omitempty" doc:"default 10000, at most 1000000"`
	PayloadBytes int    `json:"payload_bytes,omitempty" doc:"how much of each payload: default 0, at most 4096"`
}

// Event is one step that a trace has seen.
type Event struct {
	Time       time.Time `json:"time"`
	Node       string    `json:"node"`
	Kind       string    `json:"kind" doc:"such as packet_in, routed, forwarded, delivered, dropped or gap"`
	Text       string    `json:"text" doc:"the event in plain English"`
	ClientID   string    `json:"client_id,omitempty"`
	Address    string    `json:"address,omitempty"`
	Publisher  string    `json:"publisher,omitempty"`
	Peer       string    `json:"peer,omitempty" doc:"the other node of a hop"`
	Packet     string    `json:"packet,omitempty"`
	PacketID   uint16    `json:"packet_id,omitempty"`
	ReasonCode int       `json:"reason_code,omitempty"`
	Reason     string    `json:"reason,omitempty"`
	Topic      string    `json:"topic,omitempty"`
	Filter     string    `json:"filter,omitempty"`
	QoS        int       `json:"qos"`
	Retain     bool      `json:"retain,omitempty"`
	Size       int       `json:"size,omitempty"`
	Payload
}

// WatchRequest subscribes to a topic filter.
type WatchRequest struct {
	Filter  string `json:"filter"`
	Seconds int    `json:"seconds,omitempty" doc:"default and at most 3600"`
}

// Line is a line of a stream. The first has the kind started, and the last ended.
type Line[T any] struct {
	Kind    string `json:"kind" enum:"started item alive ended" doc:"alive is sent after 15 seconds without an item"`
	Item    *T     `json:"item,omitempty"`
	Skipped uint64 `json:"skipped,omitempty" doc:"how many messages a watch has left out so far, because it is read too slowly"`
}

// The kinds of lines.
const (
	LineStarted = "started"
	LineItem    = "item"
	LineAlive   = "alive"
	LineEnded   = "ended"
)
