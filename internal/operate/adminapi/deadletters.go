package adminapi

import (
	"errors"
	"time"
)

// DeadLetterSelection selects the dead letters of a bridge that match all fields that are given.
type DeadLetterSelection struct {
	Bridge string `json:"bridge" doc:"its name; the rules are the bridge shoal.rules, and a subscription of the application is subscription/NAME"`
	IDs    IDList `json:"ids,omitempty" doc:"1 to 1000, separated by commas"`
	Reason string `json:"reason,omitempty" doc:"that of a dead letter, or one by which they are counted"`
	Rule   string `json:"rule,omitempty"`
}

// IDList has IDs that are separated by commas. A request may leave it out, but must not give an
// empty one: that comes from a script that has found no IDs, and must not select all.
type IDList string

// UnmarshalText implements encoding.TextUnmarshaler.
func (l *IDList) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		return errors.New("the list of IDs is empty; give some, or leave out ids")
	}
	*l = IDList(text)
	return nil
}

// DeadLetterQuery lists dead letters.
type DeadLetterQuery struct {
	DeadLetterSelection
	Payloads bool `json:"payloads,omitempty" doc:"include payloads and properties"`
	Paging
}

// DeadLetterRequest sends dead letters again, or discards them.
type DeadLetterRequest struct {
	DeadLetterSelection
	All bool `json:"all,omitempty" doc:"required if none of ids, reason and rule is given"`
}

// DeadLetter is a message that a bridge has dead-lettered.
type DeadLetter struct {
	ID         uint64    `json:"id" doc:"among the dead letters of its bridge"`
	Reason     string    `json:"reason"`
	Rule       string    `json:"rule,omitempty"`
	SetAsideAt time.Time `json:"set_aside_at"`
	ArrivedAt  time.Time `json:"arrived_at" doc:"at the broker; it stays when the message is sent again"`
	MessageID  string    `json:"message_id" doc:"in hexadecimal; it stays too"`
	Message
}

// DeadLetterCounts counts the dead letters of a bridge.
type DeadLetterCounts struct {
	Bridge  string             `json:"bridge"`
	Count   int                `json:"count"`
	Bytes   int                `json:"bytes" doc:"of the payloads"`
	Reasons []DeadLetterReason `json:"reasons" doc:"the most frequent first"`
	Dropped uint64             `json:"dropped" doc:"at the limit of bytes or of age, as far as the running nodes remember"`
}

// DeadLetterReason counts the dead letters with the same reason and rule.
type DeadLetterReason struct {
	Reason string    `json:"reason" doc:"without the value that it quotes; empty for all beyond 100 different ones"`
	Rule   string    `json:"rule,omitempty"`
	Count  int       `json:"count"`
	First  time.Time `json:"first" doc:"when the first one was dead-lettered"`
	Last   time.Time `json:"last"`
}
