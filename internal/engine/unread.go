package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Sessions that this node has inherited but cannot read, because the shared store does not
// answer. The replicated log has their subscriptions. So this node serves everybody else
// normally, and refuses messages for these sessions, rather than let publishers wait longer than
// storePatience.

// unread finds the subscriptions of these sessions by topic. It has the names under which they
// have subscribed: a filter, or "$share/name/filter".
type unread = topics.Index[string]

// canNotRead records that the store with these sessions does not answer. Messages that wait for
// them, or for sessions that are to be read later, are refused.
func (q *adoptions) canNotRead(sessions []*fsm.Session) {
	q.mu.Lock()
	if q.unread.Load() != nil {
		q.mu.Unlock()
		return
	}
	x := topics.NewIndex[string]()
	for _, k := range sessions {
		listSubscriptions(x, k)
	}
	for _, a := range q.queue {
		a.list(x)
	}
	q.unread.Store(x)
	held := q.held
	q.held = nil
	q.stir()
	q.mu.Unlock()
	q.n.replication.release()
	for _, h := range inOrder(held) {
		q.holdNoLonger(x, h)
	}
}

// canRead records that the sessions have been read.
func (q *adoptions) canRead() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unread.Store(nil)
}

// list adds the subscriptions of an adoption's sessions.
func (a *adoption) list(x *unread) {
	for i := range a.sessions {
		listSubscriptions(x, a.sessions[i].Kept)
	}
}

func listSubscriptions(x *unread, k *fsm.Session) {
	for name := range k.Subscriptions {
		filter := name
		if isShare(name) {
			s, ok, err := topics.ParseShare(name)
			if !ok || err != nil {
				continue
			}
			filter = s.Filter
		}
		x.Add(filter, name)
	}
}

// holdNoLonger refuses a message if it is for one of the sessions in x, which cannot be read.
// Otherwise it delivers the message to the sessions that exist.
func (q *adoptions) holdNoLonger(x *unread, h heldMessage) {
	var groups []string
	if h.group != "" {
		groups = []string{h.group}
	}
	code := q.n.refuseUnread(x, h.msg.TopicName, h.msg.QoS, groups, h.group != "")
	if !code.IsError() {
		q.n.deliverInherited(h)
		return
	}
	q.n.broken.Add(h.series)
	h.wait.finish(code)
}

// refuseUnread returns an error code if the message is for a session in x, and otherwise Success. x
// may be nil. groups are the shared groups for which the message was sent to this node.
func (n *clusterNode) refuseUnread(x *unread, topic string, qos packets.QoS, groups []string,
	groupsOnly bool,
) packets.ReasonCode {
	if x == nil || qos == 0 {
		return packets.Success
	}
	for _, name := range x.AppendMatches(nil, topic) {
		if !isShare(name) && !groupsOnly || n.isForUnread(name, groups, qos) {
			n.b.Drop(DroppedEvent{TopicName: topic, QoS: qos, Reason: DropStoreAway})
			return packets.ImplementationSpecificError
		}
	}
	return packets.Success
}

// isForUnread reports whether the message is for one of these shared groups, and no member on
// this node can take it except sessions that cannot be read.
func (n *clusterNode) isForUnread(name string, groups []string, qos packets.QoS) bool {
	for _, g := range groups {
		if g == name && !n.b.groups.get(g).count().AnyFor(qos) {
			return true
		}
	}
	return false
}

// waitsForStore reports whether this node has inherited a session and cannot read it.
func (n *clusterNode) waitsForStore(id string) bool {
	if n.adoptions.unread.Load() == nil {
		return false
	}
	o := n.state.Owner(id)
	return o != nil && o.Home == n.name() && o.Since > n.adoptions.done.Load()
}

// hasWaited reports whether reading has taken so long since a given time that nobody should wait
// for it any longer.
func (n *clusterNode) hasWaited(since time.Time) bool {
	return time.Since(since) >= storePatience || n.storeRefuses()
}
