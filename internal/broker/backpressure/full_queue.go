package backpressure

import (
	"iter"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/access"
)

// This file decides whether full queues refuse a message. The nodes of a cluster know each other's
// full queues from reports; see full_reports.go.
//
// A queue refuses only messages that it would take; see access.Grant. A shared group refuses a
// message only if all members that would take it are full.

// Space says which messages a queue accepts.
type Space byte

// The values of Room, which are sent to other nodes.
const (
	HasSpace    Space = iota // all; so does a queue that drops when it is full
	OnlyReserve              // those of consumers that must publish in order to empty their queues
	NoSpace
)

// FullQueue is one subscription, with the state of the queue of its session.
type FullQueue struct {
	ClientID string
	access.Grant
	Room Space
}

// Message has what the decision needs to know of a message. Without a Topic, it stands for any
// message that a queue may take.
type Message struct {
	access.GrantedMessage
	UsesReserve bool
}

func (q *FullQueue) takes(m Message) bool {
	if m.Topic == "" {
		return !q.Restriction.IsSuspension()
	}
	return q.Allows(m.GrantedMessage) && !isOfBridge(q.ClientID, m.Publisher)
}

// isOfBridge reports whether a session is one of those that a bridge has on each node. A bridge
// does not get its own messages, and could not empty its queue if they were refused.
func isOfBridge(clientID, publisher string) bool {
	const bridgePrefix = "$shoal/bridge/"
	bridge, _, _ := strings.Cut(clientID, "@")
	return bridge == publisher && strings.HasPrefix(bridge, bridgePrefix)
}

func (q *FullQueue) hasRoomFor(m Message) bool {
	return q.Room == HasSpace || q.Room == OnlyReserve && m.UsesReserve
}

// Refuses reports whether the queue of a subscription that is not shared refuses a message.
func (q *FullQueue) Refuses(m Message) bool { return !q.hasRoomFor(m) && q.takes(m) }

// Answer is what some members of a group say to a message. It is the zero value if none of them
// would take the message.
type Answer struct {
	HasRoom bool
	Full    string // the ClientID of a member that refuses; "" if HasRoom is set
}

// AnswerOf asks the members of a group.
func AnswerOf(members iter.Seq[FullQueue], m Message) (a Answer) {
	for q := range members {
		switch {
		case !q.takes(m):
		case q.hasRoomFor(m):
			return Answer{HasRoom: true}
		default:
			a.Full = q.ClientID
		}
	}
	return a
}

// And returns the answer of two sets of members together.
func (a Answer) And(other Answer) Answer {
	if other.HasRoom || a == (Answer{}) {
		return other
	}
	return a
}

// Describe returns what a node reports of its members of a group: one for each kind. It returns
// nothing if one of them accepts every message, which is what other nodes assume without a report.
func Describe(members iter.Seq[FullQueue]) (list []FullQueue) {
	kinds := make(map[string]bool)
	for q := range members {
		if q.Room == HasSpace && !q.Restriction.HasRules() {
			return nil
		}
		kind := string(q.Restriction.Append([]byte{byte(q.Room)}))
		if !kinds[kind] {
			kinds[kind] = true
			list = append(list, q)
		}
	}
	return list
}
