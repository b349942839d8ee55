package forward

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/broker/engine"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Unacked has the QoS 2 messages that this node has sent to other nodes and that are not
// accepted yet, with the sessions and shared groups that have nevertheless received them. This node
// learns of those from the replicated log, which has each QoS 2 message of a persistent session
// before the client gets it.
//
// If the receiver fails, this node sends the message to the successors. A client may have completed
// the message by then, which the successors could not know, so this node tells them who must not
// get it again.
//
// Messages with an Origin are not in here: package dedup knows who has received those. Nor are
// messages that are redelivered within a shared group. The member of which the replicated log tells
// may be one that has redelivered the message since. So such a message is always redelivered again
// after a failure, and its delivery lock keeps a second member with QoS 2 from getting it; see
// fsm.DeliveryLock.
type Unacked struct {
	some atomic.Int64 // number of messages, to skip the lock when there are none

	mu   sync.Mutex
	byID map[engine.MsgID]*UnackedMessage
}

// UnackedMessage is a message in Unacked, with the sessions and groups that have received it.
type UnackedMessage struct {
	id       engine.MsgID
	batches  int // number of batches that have the message
	sessions []holder
	groups   map[string]bool // by "$share/name/filter"
}

// holder is a session that has a message in an entry.
type holder struct {
	clientID string
	seq      uint64
}

// Add records that one more batch has the message in r. It returns nil for messages that are not
// remembered.
func (u *Unacked) Add(r *engine.Routed) *UnackedMessage {
	if r.QoS() < 2 || r.Origin() != nil || r.GroupsOnly() {
		return nil
	}
	id := r.ID()
	u.mu.Lock()
	defer u.mu.Unlock()
	m := u.byID[id]
	if m == nil {
		if u.byID == nil {
			u.byID = make(map[engine.MsgID]*UnackedMessage)
		}
		m = &UnackedMessage{id: id}
		u.byID[id] = m
		u.some.Add(1)
	}
	m.batches++
	return m
}

// Release records that a batch was accepted, or that its messages are in other batches now.
func (u *Unacked) Release(list []*UnackedMessage) {
	if len(list) == 0 {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, m := range list {
		m.batches--
		if m.batches == 0 {
			delete(u.byID, m.id)
			u.some.Add(-1)
		}
	}
}

// Taken records that a session has an entry, according to the replicated log. It is called on
// Apply's goroutine.
func (u *Unacked) Taken(clientID string, e *core.Entry) {
	if u.some.Load() == 0 || e.QoS < 2 {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	m := u.byID[e.Msg.ID]
	switch {
	case m == nil:
	case e.Share == "":
		m.sessions = append(m.sessions, holder{clientID, e.Seq})
	case m.groups == nil:
		m.groups = map[string]bool{e.Share: true}
	default:
		m.groups[e.Share] = true
	}
}

// Truncate records that a session has moved, and that its entries with numbers above after did not
// move with it. It is called on Apply's goroutine.
func (u *Unacked) Truncate(clientID string, after uint64) {
	if u.some.Load() == 0 {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, m := range u.byID {
		m.sessions = slices.DeleteFunc(m.sessions, func(h holder) bool {
			return h.clientID == clientID && h.seq > after
		})
	}
}

// sessionsWith returns the ClientIDs of the sessions that have received a message, in order.
func (u *Unacked) sessionsWith(id engine.MsgID) []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	m := u.byID[id]
	if m == nil || len(m.sessions) == 0 {
		return nil
	}
	list := make([]string, len(m.sessions))
	for i, h := range m.sessions {
		list[i] = h.clientID
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// GroupHas reports whether a member of a shared group has received a message. m may be nil.
func (u *Unacked) GroupHas(m *UnackedMessage, group string) bool {
	if m == nil {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return m.groups[group]
}
