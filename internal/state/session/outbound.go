package session

import (
	"cmp"

	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/packets"
)

// PubAck handles the client's PUBACK. It reports whether the identifier was in use for a QoS 1
// message. An unknown identifier is ignored, because the message may have been acknowledged on an
// earlier connection.
func (s *Session) PubAck(id uint16, code packets.ReasonCode) bool {
	e := s.find(id)
	if e == nil || e.QoS != 1 {
		return false
	}
	why := Acknowledged
	if code.IsError() {
		why = Refused
	}
	s.end(e, why)
	return true
}

// PubRec handles the client's PUBREC and appends the PUBREL [MQTT-4.3.3-4]. A PUBREC with an
// error ends the delivery.
func (s *Session) PubRec(out *outbox.Buffer, id uint16, code packets.ReasonCode) {
	e := s.find(id)
	switch {
	case code.IsError():
		if e != nil && e.QoS == 2 && e.State == Sent {
			s.end(e, Refused)
		}
		return
	case e == nil || e.QoS != 2:
		// The reason code tells an MQTT 5 client that the server does not know the message.
		out.Commit(packets.AppendAck(out.Reserve(8), packets.TypePubRel, s.conn.Version, id,
			packets.PacketIdentifierNotFound))
		return
	case e.State == Sent:
		e.State = Released
		s.ensurePacing().rate.Add()
		s.log.PubRecReceived(e)
	}
	out.Commit(packets.AppendAck(out.Reserve(8), packets.TypePubRel, s.conn.Version, id,
		packets.Success))
}

// discard ends an entry whose turn has come, instead of sending it. If the client may have had it
// at QoS 2, discard appends a PUBREL. Otherwise the client would keep the packet identifier, and
// take a later message for a copy [MQTT-4.3.3-10].
func (s *Session) discard(out *outbox.Buffer, e *Entry, why Why) {
	id := cmp.Or(e.PacketID, idOf(e.Seq))
	release := e.QoS == 2 && (e.PossiblyDelivered || e.State == Sent) && s.conn.Taker == nil
	s.end(e, why)
	switch {
	case !release || s.find(id) != nil:
	case s.held:
		p := s.ensurePacing()
		p.discarded = append(p.discarded, id)
	default:
		out.Commit(packets.AppendAck(out.Reserve(8), packets.TypePubRel, s.conn.Version, id,
			packets.Success))
	}
}

// TakeDiscarded returns the packet identifiers whose PUBREL SendQueued has left to the caller,
// because of Hold. The end of their entries must be stored first. After a crash, the client could
// otherwise get the PUBLISH again when it has forgotten the identifier.
func (s *Session) TakeDiscarded() (ids []uint16) {
	if p := s.pacing; p != nil && p.discarded != nil {
		ids = p.discarded
		p.discarded = nil
	}
	return ids
}

// PubComp handles the client's PUBCOMP and reports whether the identifier was known.
func (s *Session) PubComp(id uint16) bool {
	e := s.find(id)
	if e == nil || e.QoS != 2 || e.State != Released {
		return false
	}
	s.ensurePacing().rate.AddCompletion()
	s.end(e, Acknowledged)
	return true
}

// Entries calls fn for every message that is queued or in flight, in order. fn must not change
// the session.
func (s *Session) Entries(fn func(e *Entry)) {
	for i := range s.out.n {
		if e := s.out.at(i); e.State != Done {
			fn(e)
		}
	}
}

// HasAny reports whether fn is true for one of the messages of Entries.
func (s *Session) HasAny(fn func(e *Entry) bool) bool {
	for i := range s.out.n {
		if e := s.out.at(i); e.State != Done && fn(e) {
			return true
		}
	}
	return false
}

// Resume adds an entry that was stored, or comes from another node, with its identifier and
// state. The caller must add them in order and before the first Attach. Resume applies no limits
// and logs nothing.
func (s *Session) Resume(e Entry) {
	e.counted = 0
	if e.Seq == 0 {
		e.Seq = s.seq + 1
	}
	s.seq = max(s.seq, e.Seq)
	s.expiresAt(e.Msg.Expires)
	p := s.out.push(&e)
	s.arrives(p)
	cost := e.Msg.Cost()
	s.count(1, cost, e.listedOf(cost))
	if p.PacketID != 0 {
		s.scattered = s.scattered || p.PacketID != idOf(p.Seq)
		s.sent = s.out.n
		s.dropIndex()
	}
}
