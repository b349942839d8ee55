package adminapi

import "time"

// DelayedQuery lists delayed messages.
type DelayedQuery struct {
	Payloads bool `json:"payloads,omitempty" doc:"include payloads"`
	Paging
}

// DelayedRef names a delayed message.
type DelayedRef struct {
	ID string `json:"id"`
}

// DelayedMessage is a message that waits for its time.
type DelayedMessage struct {
	ID        string    `json:"id"`
	Due       time.Time `json:"due"`
	Key       string    `json:"key,omitempty" doc:"by which its publisher can replace or cancel it"`
	Topic     string    `json:"topic"`
	QoS       int       `json:"qos"`
	Retain    bool      `json:"retain"`
	Publisher string    `json:"publisher" doc:"ClientID; empty for the application and the HTTP API"`
	User      string    `json:"user,omitempty" doc:"whom the broker has authenticated as the publisher"`
	Size      int       `json:"size" doc:"of the whole payload, of which a response has at most 64 KiB"`
	Payload
}
