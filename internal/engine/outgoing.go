package engine

import core "github.com/shoalmq/shoal/internal/session"

// outgoing is one batch of messages.
type outgoing struct {
	buf   []byte
	waits []*acceptance
	// picks are the messages for shared groups. If the node is lost, other members get them.
	picks []pick
	exact []*unacceptedMessage // the QoS 2 messages in it; see unaccepted.add
	// patient: the messages are handed on within a shared group, and may wait long for a store;
	// see awaitStored.
	patient bool
	mayDrop bool // see routing.mayDrop
	// chosen is the last log index that this node had begun to apply when it chose the recipients
	// of the messages.
	chosen uint64
}

// suits reports whether the message in r may join the batch, which has one result for all.
func (o *outgoing) suits(r *routing) bool {
	return o.patient == r.groupsOnly && o.mayDrop == r.mayDrop && o.chosen == r.chosen
}

type pick struct {
	groups []string
	msg    *core.Message
	wait   *acceptance
	// origin is the origin that was sent with the message. It is nil if the message is being
	// handed on from a session here: then the replicated log already says that the group has had
	// the message, so it does not show whether the lost node delivered it.
	origin *core.Origin
	exact  *unacceptedMessage // nil if the message needs no entry in unaccepted
}

// remember adds the message in r to unaccepted until the batch is accepted.
func (o *outgoing) remember(n *forwarder, r *routing) *unacceptedMessage {
	m := n.unaccepted.add(r)
	if m != nil {
		o.exact = append(o.exact, m)
	}
	return m
}
