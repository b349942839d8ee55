package adminapi

import "time"

// Stream is the history that a stream has for one tenant, or for no tenant.
type Stream struct {
	Name     string    `json:"name"`
	Tenant   string    `json:"tenant,omitempty"`
	Node     string    `json:"node,omitempty" doc:"that serves its readers"`
	Removed  bool      `json:"removed,omitempty" doc:"it is not in the settings of the node that answers"`
	Filters  []string  `json:"filters,omitempty"`
	MaxAge   float64   `json:"max_age,omitempty" doc:"in seconds"`
	MaxBytes int64     `json:"max_bytes,omitempty"`
	Bytes    int64     `json:"bytes"`
	First    uint64    `json:"first,omitempty" doc:"position of the oldest message"`
	Oldest   time.Time `json:"oldest,omitzero" doc:"time of the oldest message"`
	Next     uint64    `json:"next,omitempty" doc:"greater than the positions of all messages so far"`
}

// StreamRef names a stream.
type StreamRef struct {
	Name string `json:"name"`
}

// DeletedStream says what was deleted.
type DeletedStream struct {
	Bytes int64 `json:"bytes"`
}

// StreamQuery reads a stream. At most one of From, Since and Last may be set.
type StreamQuery struct {
	Stream   string `json:"stream"`
	Filter   string `json:"filter,omitempty" doc:"for a tenant, with its prefix; by default all topics without a tenant"`
	From     int64  `json:"from,omitempty" doc:"first position"`
	Since    string `json:"since,omitempty" doc:"a duration such as 1h, or a time in RFC 3339"`
	Last     int    `json:"last,omitempty" doc:"number of messages before the end"`
	Payloads bool   `json:"payloads,omitempty" doc:"include payloads and properties"`
	Paging
}

// StreamMessage is a message of a stream.
type StreamMessage struct {
	Position uint64    `json:"position"`
	Time     time.Time `json:"time" doc:"of its arrival at the broker"`
	Created  time.Time `json:"created" doc:"as its publisher or a bridge has stated it; otherwise its arrival"`
	Message
}
