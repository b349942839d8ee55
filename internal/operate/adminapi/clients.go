package adminapi

import "time"

// Paging selects one page of a list.
type Paging struct {
	Cursor string `json:"cursor,omitempty" doc:"next of the previous page"`
	Limit  int    `json:"limit,omitempty" doc:"most items on the page: 100 by default, at most 1000"`
}

// Page is a part of a list.
type Page[T any] struct {
	Items      []T          `json:"items" doc:"may be fewer than the limit even if more follow"`
	Next       string       `json:"next,omitempty" doc:"cursor of the next page; absent on the last one"`
	Unanswered []Unanswered `json:"unanswered,omitempty" doc:"nodes whose items are missing"`
}

// Unanswered names a node that did not answer.
type Unanswered struct {
	Node   string `json:"node"`
	Reason string `json:"reason"`
}

// ClientQuery selects clients.
type ClientQuery struct {
	Search    string `json:"search,omitempty" doc:"part of the ClientID, the user or the address, in any case"`
	Tenant    string `json:"tenant,omitempty"`
	Prefix    string `json:"prefix,omitempty" doc:"prefix of the ClientID; with a tenant, of the own ID"`
	User      string `json:"user,omitempty"`
	Address   string `json:"address,omitempty" doc:"IP address or network, such as 192.0.2.0/24"`
	Node      string `json:"node,omitempty"`
	State     string `json:"state,omitempty" enum:"connected disconnected"`
	MinQueued int    `json:"min_queued,omitempty" doc:"least number of messages, queued or in flight"`
	Sort      string `json:"sort,omitempty" enum:"queued dropped rate" doc:"the clients with the most first; default: by ClientID"`
	Paging
}

// Client is a session and its connection, or its last one.
type Client struct {
	ClientID         string    `json:"client_id"`
	Tenant           string    `json:"tenant,omitempty"`
	OwnID            string    `json:"own_id,omitempty" doc:"the ClientID as the client knows it, if client_id has the prefix of a tenant"`
	Node             string    `json:"node" doc:"empty without a cluster"`
	State            string    `json:"state" enum:"connected disconnected ended"`
	User             string    `json:"user"`
	Program          bool      `json:"program" doc:"a system session, which lists omit and actions refuse"`
	Address          string    `json:"address"`
	Listener         string    `json:"listener"`
	Protocol         string    `json:"protocol" doc:"3.1, 3.1.1 or 5.0; empty if unknown"`
	CleanStart       bool      `json:"clean_start"`
	KeepAlive        uint16    `json:"keep_alive" doc:"seconds"`
	ConnectedAt      time.Time `json:"connected_at,omitzero"`
	DisconnectedAt   time.Time `json:"disconnected_at,omitzero"`
	BytesReceived    uint64    `json:"bytes_received"`
	BytesSent        uint64    `json:"bytes_sent"`
	MessagesReceived uint64    `json:"messages_received" doc:"from the client"`
	MessagesSent     uint64    `json:"messages_sent" doc:"to the client"`
	SessionExpiry    uint32    `json:"session_expiry" doc:"seconds; 0: with the connection; 4294967295: never"`
	Subscriptions    int       `json:"subscriptions"`
	Queued           int       `json:"queued" doc:"messages that have not been sent yet"`
	InFlight         int       `json:"in_flight" doc:"messages that were sent and are not acknowledged"`
	QueuedBytes      int       `json:"queued_bytes" doc:"size of both"`
	Dropped          uint64    `json:"dropped"`
	MessageRate      float64   `json:"message_rate,omitempty" doc:"per second, in both directions; only with sort=rate"`
	Ban              *Ban      `json:"ban,omitempty" doc:"a ban of its ClientID, its user or its last address"`
}

// ClientRef names a client.
type ClientRef struct {
	ClientID string `json:"client_id"`
}

// ClientRequest asks for a [ClientDetail].
type ClientRequest struct {
	ClientID string `json:"client_id"`
	Payloads bool   `json:"payloads,omitempty" doc:"include the payload of the will; needs the role read"`
	Ended    bool   `json:"ended,omitempty" doc:"if the client has no session, describe its last one, with the state ended"`
}

// ClientDetail is all that is known of a client, except for its messages.
type ClientDetail struct {
	Client
	Connection       *Connection    `json:"connection,omitempty"`
	DisconnectReason string         `json:"disconnect_reason,omitempty"`
	ExpiresAt        time.Time      `json:"expires_at,omitzero"`
	Subscribed       []Subscription `json:"subscribed" doc:"the first 1000 subscriptions"`
	Refused          []Refusal      `json:"refused" doc:"the last subscriptions that were refused or revoked"`
	QueueLimit       int            `json:"queue_limit" doc:"messages; 0 if their number is not limited"`
	QueueBytesLimit  int            `json:"queue_bytes_limit" doc:"0 if only the space for all queues limits the size"`
	OldestAge        float64        `json:"oldest_age" doc:"seconds that the first message has waited"`
	Drops            []Drop         `json:"drops"`
	Will             *Message       `json:"will,omitempty"`
	WillDelay        float64        `json:"will_delay" doc:"seconds"`
}

// Connection is the present connection of a client.
type Connection struct {
	TLS               bool      `json:"tls"`
	MountPoint        string    `json:"mount_point,omitempty"`
	ReceiveMaximum    int       `json:"receive_maximum"`
	MaximumPacketSize int       `json:"maximum_packet_size" doc:"0 means any"`
	LastReceivedAt    time.Time `json:"last_received_at,omitzero"`
	OutboxBytes       int       `json:"outbox_bytes" doc:"packets that wait for the client to read"`
	PacketsReceived   uint64    `json:"packets_received"`
	PacketsSent       uint64    `json:"packets_sent"`
}

// Drop counts the messages of a session that were dropped for one reason.
type Drop struct {
	Reason    string    `json:"reason"`
	Count     uint64    `json:"count"`
	LastTopic string    `json:"last_topic"`
	LastAt    time.Time `json:"last_at,omitzero"`
}

// Refusal is a subscription that a client has asked for and does not have.
type Refusal struct {
	Filter     string    `json:"filter"`
	ReasonCode int       `json:"reason_code"`
	Reason     string    `json:"reason"`
	At         time.Time `json:"at,omitzero"`
}

// QueueQuery selects the messages of a session.
type QueueQuery struct {
	ClientID string `json:"client_id"`
	Payloads bool   `json:"payloads,omitempty" doc:"needs the role read"`
	Paging
}

// QueuedMessage is a message in a session.
type QueuedMessage struct {
	Message
	InFlight bool   `json:"in_flight"`
	PacketID uint16 `json:"packet_id,omitempty"`
	Group    string `json:"group,omitempty" doc:"the shared subscription through which it came"`
}

// DisconnectRequest closes the connection of a client.
type DisconnectRequest struct {
	ClientID        string `json:"client_id"`
	ReasonCode      uint8  `json:"reason_code,omitempty" doc:"of the DISCONNECT; default 152, Administrative action"`
	Reason          string `json:"reason,omitempty" doc:"the Reason String"`
	ServerReference string `json:"server_reference,omitempty" doc:"for the reason codes 156 and 157"`
}

// Count says how many things an action has affected, or would affect.
type Count struct {
	Count int `json:"count"`
}

// SubscriptionQuery selects subscriptions.
type SubscriptionQuery struct {
	Filter   string `json:"filter,omitempty" doc:"those that this filter covers"`
	Topic    string `json:"topic,omitempty" doc:"those that would get a message with this topic"`
	ClientID string `json:"client_id,omitempty"`
	Node     string `json:"node,omitempty"`
	Paging
}

// Subscription is one subscription of a session.
type Subscription struct {
	ClientID          string `json:"client_id"`
	Node              string `json:"node"`
	State             string `json:"state"`
	Filter            string `json:"filter"`
	QoS               int    `json:"qos"`
	NoLocal           bool   `json:"no_local"`
	RetainAsPublished bool   `json:"retain_as_published"`
	RetainHandling    int    `json:"retain_handling"`
	Identifier        uint32 `json:"identifier,omitempty"`
	Suspended         bool   `json:"suspended,omitempty" doc:"it delivers nothing until the rules allow it again"`
}

// SubscribeRequest adds a subscription to a session.
type SubscribeRequest struct {
	ClientID          string `json:"client_id"`
	Filter            string `json:"filter"`
	QoS               uint8  `json:"qos,omitempty"`
	NoLocal           bool   `json:"no_local,omitempty"`
	RetainAsPublished bool   `json:"retain_as_published,omitempty"`
	RetainHandling    uint8  `json:"retain_handling,omitempty"`
}

// UnsubscribeRequest ends a subscription of a session.
type UnsubscribeRequest struct {
	ClientID string `json:"client_id"`
	Filter   string `json:"filter"`
}

// FilterQuery selects topic filters or shared groups.
type FilterQuery struct {
	Search string `json:"search,omitempty" doc:"part of the filter, in any case"`
	Prefix string `json:"prefix,omitempty" doc:"prefix of the filter"`
	Node   string `json:"node,omitempty"`
	Paging
}

// Filter says how many subscriptions have one topic filter.
type Filter struct {
	Filter        string         `json:"filter"`
	Subscriptions int            `json:"subscriptions"`
	Nodes         map[string]int `json:"nodes"`
}

// Group is a shared subscription.
type Group struct {
	Name         string   `json:"name" doc:"$share/name/filter"`
	ShareName    string   `json:"share_name"`
	Filter       string   `json:"filter"`
	MemberCount  int      `json:"member_count"`
	Connected    int      `json:"connected"`
	Backlog      int      `json:"backlog" doc:"messages that are queued or in flight"`
	BacklogBytes int      `json:"backlog_bytes"`
	Members      []Member `json:"members" doc:"the 100 with the largest backlog"`
}

// Member is a member of a [Group].
type Member struct {
	ClientID string `json:"client_id"`
	Node     string `json:"node"`
	State    string `json:"state"`
	QoS      int    `json:"qos"`
	Backlog  int    `json:"backlog"`
	Active   bool   `json:"active,omitempty" doc:"it gets the messages of a sticky group"`
}

// BanQuery selects bans.
type BanQuery struct {
	Search string `json:"search,omitempty"`
	Paging
}

// BanRef names the clients of a ban. Exactly one field is set.
type BanRef struct {
	ClientID string `json:"client_id,omitempty"`
	User     string `json:"user,omitempty"`
	Address  string `json:"address,omitempty" doc:"IP address or network"`
}

// Ban keeps clients from connecting.
type Ban struct {
	BanRef
	Until  time.Time `json:"until,omitzero" doc:"absent: forever"`
	Reason string    `json:"reason,omitempty" doc:"MQTT 5 clients are told"`
}

// BanEffect says whom a ban hits.
type BanEffect struct {
	Clients   int    `json:"clients" doc:"sessions that match, connected or not"`
	Connected int    `json:"connected"`
	Partial   bool   `json:"partial,omitempty" doc:"there may be more, because the search was cut short or a node did not answer"`
	Summary   string `json:"summary" doc:"names the first clients, or a name that was probably meant"`
	Existing  *Ban   `json:"existing,omitempty" doc:"the ban that these clients have already"`
}

// AddedBan is a ban, with the clients that it has hit.
type AddedBan struct {
	Ban
	Effect BanEffect `json:"effect"`
}

// BanRequest adds a ban.
type BanRequest struct {
	BanRef
	Seconds uint32 `json:"seconds,omitempty" doc:"how long; default: forever"`
	Reason  string `json:"reason,omitempty" doc:"MQTT 5 clients are told"`
	Replace bool   `json:"replace,omitempty" doc:"replace an existing ban of the same clients; otherwise that is only extended, and keeps its reason unless it is extended with a new one"`
}
