package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
)

// Routed is one message while it is being routed. It refers to the memory of the packet it came in.
// Message makes a copy that outlives the packet, when the first session needs one.
//
// It is part of a Batch, and only the goroutine of that Batch uses it. What must be known later
// goes into the core.Message or the ack.Pending.
type Routed struct {
	packet    *packets.Publish
	publisher string   // ClientID
	user      string   // see core.Message
	from      *Session // nil if the publisher has no session on this node
	id        core.ID
	sequence  core.SequenceID // zero unless the nodes share a store
	nano      int64
	expires   int64
	// shortened is by how much Limits.MessageExpiryMaximum has shortened the expiry. A stream has
	// limits of its own, so it gets a copy with the expiry that the publisher has set.
	shortened uint32
	arrived   int64 // the time of arrival if the message is timed, and otherwise 0

	// deliveryQoS is the QoS that an interceptor has set, if it differs from that of the PUBLISH.
	deliveryQoS packets.Optional[packets.QoS]

	omitted int // see refusedMessage

	msg    *core.Message
	frame3 []byte // PUBLISH of QoS 0 without RETAIN, for MQTT 3.1 and 3.1.1
	frame5 []byte // the same for MQTT 5.0
	has3   bool
	has5   bool
	wait   *ack.Pending // nil if there is nothing to wait for
	// delay is how long the publisher's acknowledgement is delayed because the queues of slow but
	// active subscribers are full. overfull is set if they are far over their limits.
	delay    time.Duration
	overfull bool
	lag      lag
	// joins: the message may wait together with others of its publisher. batch is then the batch
	// that has it; see ackRun.
	joins      bool
	batch      any
	leaseEpoch uint64 // of this node when the routing began
	// durability is how safely the journal must have stored the message before wait ends.
	durability ack.Durability
	linger     time.Duration // see ack.LingerAfter
	store      bool          // a persistent session has taken the message
	// spaces are those of these sessions if the store has shards; nil makes it wait for all.
	spaces []string
	// takers counts the subscribers on this node that have taken the message or made the publisher
	// get an error, and refusals the latter.
	takers, refusals int32
	// taker is the member of the shared group that has taken a message which is redelivered.
	taker *Session
	// These are set by deferForAbsent. With lacksRoom, the publisher must wait for the list.
	wasDeferred, lacksRoom bool
	toStore                *openBroadcast
	// isInherited: the message is a broadcast of a failed node, and a copy may be on its way.
	isInherited bool

	// origin identifies the exchange with the publisher; it is nil unless the message may be
	// published again through another node. seen is set if the sessions on this node that are not
	// persistent have already had the message.
	origin *core.Origin
	seen   bool
	// mayRepeat: sessions may have had the message before the broker restarted.
	mayRepeat bool
	// reserves: the packet identifier is stored only when all recipients have the message; see
	// Session.finishRouted.
	reserves bool
	// skippedGroups are the shared groups that got this message when it was published the first
	// time.
	skippedGroups []string

	// borrowed: publisher and user refer to memory that is reused after the routing.
	borrowed     bool
	keepsPayload bool // see Batch.mayKeep
	// target is set for a message that was on its way to a node that was evicted.
	target reroute.Target
	// routedIndex is the last log index that this node had started to apply before it chose the
	// nodes that get the message.
	routedIndex uint64
	// senderIndex is the routedIndex of the node that sent the message here. It is 0 for a message
	// that was published on this node.
	senderIndex uint64
	// possiblyDelivered: the recipient may have had the message already, from a node that failed
	// before it could say so.
	possiblyDelivered bool
	// groupsOnly: the message is redelivered within a shared group that had it before. Nobody else
	// gets it.
	groupsOnly bool
	// fromEnded: the message is redelivered by a session that has ended; see group_full.go.
	fromEnded bool
	// lastResort: no connected member of the group can get the message, on any node.
	lastResort bool
	// waitsForStore: while the store fails or is full, the message is not refused, but stored
	// later.
	waitsForStore bool
	// sequenceFailed: the message goes to a successor, which may not know that its publish sequence
	// has failed.
	sequenceFailed bool
}

// Packet returns the message. It is valid only while the message is being routed.
func (r *Routed) Packet() *packets.Publish { return r.packet }

// Publisher returns the ClientID of the publisher.
func (r *Routed) Publisher() string { return r.publisher }

func (r *Routed) forRights() access.GrantedMessage {
	return access.GrantedMessage{Topic: r.packet.TopicName, Publisher: r.publisher}
}

// ID returns the ID of the message.
func (r *Routed) ID() core.ID { return r.id }

// Sequence returns the publish sequence of the message; zero without a shared store.
func (r *Routed) Sequence() core.SequenceID { return r.sequence }

// Wait returns what the acknowledgement waits for, or nil if that is nothing.
func (r *Routed) Wait() *ack.Pending { return r.wait }

// Delay returns how long full queues delay the acknowledgement to the publisher.
func (r *Routed) Delay() time.Duration { return r.delay }

// Overfull reports whether a queue that took the message is far over its limits.
func (r *Routed) Overfull() bool { return r.overfull }

// Durability returns how safely the message must be stored before it is acknowledged.
func (r *Routed) Durability() ack.Durability { return r.durability }

// Taker returns the member that has taken a redelivery, or nil.
func (r *Routed) Taker() *Session { return r.taker }

// Origin returns the exchange with the publisher, or nil if it cannot repeat the message.
func (r *Routed) Origin() *core.Origin { return r.origin }

// SetLastResort records whether all nodes have found their connected members unsuitable.
func (r *Routed) SetLastResort(is bool) { r.lastResort = is }

// SkippedGroups returns the shared groups that must not get the message on this node.
func (r *Routed) SkippedGroups() []string { return r.skippedGroups }

// RoutedIndex returns the argument of RoutedAt.
func (r *Routed) RoutedIndex() uint64 { return r.routedIndex }

// PossiblyDelivered reports whether a failed node may have delivered the message.
func (r *Routed) PossiblyDelivered() bool { return r.possiblyDelivered }

// GroupsOnly reports whether the message is a redelivery within a shared group.
func (r *Routed) GroupsOnly() bool { return r.groupsOnly }

// FromEnded reports whether the message is redelivered by a session that has ended.
func (r *Routed) FromEnded() bool { return r.fromEnded }

// begin prepares r for a new message. The caller must not change p until route has returned.
func (r *Routed) begin(p *packets.Publish, publisher string, from *Session, batch *Batch) {
	r.Reset()
	r.shortened = batch.b.limits.LimitExpiry(p)
	r.packet = p
	r.publisher = publisher
	r.from = from
	r.nano = batch.nano
	r.id = batch.b.NewID()
	r.keepsPayload = batch.mayKeep(p.Payload)
	r.arrived = r.nano + batch.b.clock.Correction()
	r.durability = batch.b.cfg.Durabilities.ForTopic(p.TopicName, batch.b.durability)
	if v, ok := p.Properties.MessageExpiryInterval.Get(); ok {
		r.expires = r.nano + int64(v)*1_000_000_000
	}
}

// expireFrom lets the Message Expiry Interval run from an earlier time than that of begin.
func (r *Routed) expireFrom(received int64) {
	if r.expires != 0 {
		r.expires -= r.nano - received
		rest := core.Message{Expires: r.expires}
		r.packet.Properties.MessageExpiryInterval = rest.ExpiryInterval(r.nano)
	}
}

// size returns the bytes of the topic, the payload and the properties.
func (r *Routed) size() int { return sizeOfPublish(r.packet) + r.omitted }

// Reset clears r, but keeps its buffers.
func (r *Routed) Reset() {
	frame3 := r.frame3[:0]
	frame5 := r.frame5[:0]
	*r = Routed{frame3: frame3, frame5: frame5}
}

// storeFor makes the message wait until the store has the changes of a session.
func (r *Routed) storeFor(s *Session) {
	if s.b.IsSharded() && (!r.store || r.spaces != nil) { // it may have become sharded meanwhile
		r.spaces = append(r.spaces, sessionkv.Space(s.clientID))
	}
	r.store = true
}

// isFromFailedNode reports whether the message comes before those that were routed to this node.
func (r *Routed) isFromFailedNode() bool { return r.target.IsSet() || r.isInherited }

// hasExpired reports whether the message has expired on its way to this node [MQTT-3.3.2-5].
func (r *Routed) hasExpired() bool { return r.expires != 0 && r.expires < r.nano }

// QoS returns the QoS of the message, which an interceptor may have changed.
func (r *Routed) QoS() packets.QoS { return r.deliveryQoS.Or(r.packet.QoS) }

// Message returns the message in memory that outlives the packet.
func (r *Routed) Message() *core.Message {
	if r.msg == nil {
		switch {
		case r.borrowed:
			r.msg = core.NewMessageOf(r.packet, r.publisher, r.user, r.nano)
			r.publisher, r.user = r.msg.Publisher, r.msg.User
			r.borrowed = false
		case r.keepsPayload:
			bare := *r.packet
			bare.Payload = nil
			r.msg = core.NewMessage(&bare, r.nano)
			r.msg.Payload = r.packet.Payload
		default:
			r.msg = core.NewMessage(r.packet, r.nano)
		}
		r.msg.Publisher, r.msg.User = r.publisher, r.user
		r.msg.ID = r.id
		r.msg.QoS = r.QoS()
		r.msg.Expires = r.expires
		r.msg.Origin = r.origin
		r.msg.SetDurability(byte(r.durability))
		if r.arrived != 0 {
			r.msg.SetArrivedAt(r.arrived)
			r.msg.SetTimed(true)
		}
	}
	return r.msg
}

// beginAgain prepares r for a message that was routed before. p has the contents of m.
func (r *Routed) beginAgain(p *packets.Publish, m *core.Message, nano int64) {
	r.Reset()
	r.packet = p
	r.publisher, r.user = m.Publisher, m.User
	r.nano = nano
	r.id = m.ID
	r.expires = m.Expires
	r.msg = m
	r.durability = ack.Durability(m.Durability())
	if m.IsTimed() {
		r.arrived = m.ArrivedAt()
	}
	p.Properties.MessageExpiryInterval = m.ExpiryInterval(nano)
}

// Pending returns the pending acknowledgement of this message, and creates it if necessary. A
// caller adds to it to delay the answer to the publisher.
func (r *Routed) Pending() *ack.Pending {
	if r.wait == nil {
		p := new(publishAck)
		p.wait.SetUp(p)
		r.wait = &p.wait
	}
	return r.wait
}

// IsRefusedByAll reports whether sessions on this node have refused the message because of the
// store, and no subscriber here has got it.
func (r *Routed) IsRefusedByAll() bool { return r.refusals > 0 && r.refusals == r.takers }

// HasHadNoEffect reports whether the message has had no effect on this node so far, and is neither
// a will nor the repetition of a reserved QoS 2 exchange (see Conn.reserves).
func (r *Routed) HasHadNoEffect() bool {
	return (r.origin == nil || r.reserves && r.origin.Again == 0) && r.takers == 0 &&
		!r.packet.Retain
}

// RefusedByAll is the result of a message that a failing store cannot take, if it is certain that
// no subscriber has it. So unlike other failures of another node, it may be told in a PUBREC.
const RefusedByAll = packets.ServerBusy

// Refuse records that the message was not accepted, so that the publisher gets an error.
func (r *Routed) Refuse(code packets.ReasonCode) { r.Pending().Fail(code) }

// frame returns the encoded PUBLISH of QoS 0 that most subscribers get, encoded once for each
// version. It returns nil if the packet cannot be shared.
func (r *Routed) frame(v packets.Version) []byte {
	if len(r.packet.Payload) >= outbox.ShareFrom {
		return nil // the outbox refers to a large payload and does not copy it
	}
	buf, has := &r.frame3, &r.has3
	if v >= packets.V5 {
		buf, has = &r.frame5, &r.has5
	}
	if !*has {
		p := packets.Publish{TopicName: r.packet.TopicName, Payload: r.packet.Payload}
		if v >= packets.V5 {
			p.Properties = r.packet.Properties
			p.Properties.SubscriptionIdentifiers = nil
		}
		b, err := p.Append((*buf)[:0], v)
		if err != nil {
			return nil
		}
		*buf = b
		*has = true
	}
	return *buf
}

// BeginForwarded prepares r for a message from another node, which had started to apply the log
// entry index when it chose this one.
func (r *Routed) BeginForwarded(f *Forwarded, index uint64, nano int64) {
	r.beginDecoded(f, nano)
	r.senderIndex = index
	r.target = f.Target
	r.groupsOnly = f.IsGroupsOnly()
	r.fromEnded = f.flags&forwardFromEnded != 0
	r.linger = lingerOf(f.flags)
	r.possiblyDelivered = f.flags&ForwardPossiblyDelivered != 0
}

// BeginReturned prepares r for a message that a failed node has not accepted. failed says that its
// publish sequence has failed.
func (r *Routed) BeginReturned(f *Forwarded, to reroute.Target, failed bool, nano int64) {
	r.beginDecoded(f, nano)
	r.sequenceFailed = failed
	r.LimitToRestored(to)
}

func (r *Routed) beginDecoded(f *Forwarded, nano int64) {
	r.Reset()
	r.packet = &f.Packet
	r.publisher, r.user = f.publisher, f.user
	r.borrowed = true
	r.nano = nano
	r.id = f.ID
	r.expires, r.shortened = f.expires, f.shortened
	r.sequence = f.Sequence
	r.durability = f.durability
	r.origin = f.Origin
	r.arrived = f.arrived
}

// BeginWaiting prepares batch.r for a message that has waited on this node, or was relayed to it.
// id is its publish sequence. For possiblyDelivered, see Routed.
func (batch *Batch) BeginWaiting(m *core.Message, id core.SequenceID, possiblyDelivered bool) {
	p := publishOfShared(m)
	batch.routed.beginAgain(&p, m, batch.nano)
	batch.routed.origin = m.Origin
	batch.routed.sequence = id
	batch.routed.possiblyDelivered = possiblyDelivered
}

// LimitToRestored gives the message only to sessions that were restored from a failed node.
func (r *Routed) LimitToRestored(to reroute.Target) { r.target = to }

// LimitToGroups gives the message only to the shared groups that it is routed to explicitly.
func (r *Routed) LimitToGroups() { r.groupsOnly = true }

// SkipGroup records that a shared group got the message when it was published the first time.
func (r *Routed) SkipGroup(name string) { r.skippedGroups = append(r.skippedGroups, name) }

// RoutedAt records the last log index that this node had started to apply when it chose the other
// nodes that get the message.
func (r *Routed) RoutedAt(index uint64) { r.routedIndex = index }
