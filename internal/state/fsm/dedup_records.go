package fsm

import (
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
)

// If the nodes share a store, the sessions are in the store and not in the replicated log. All
// nodes must nevertheless know which QoS 2 messages a session has received, and which exchanges are
// over. They learn this from deduplication records in the log. A node proposes a record only after
// the store has the change that the record is about. If the node fails in between, the successor
// finds the entry in the store, sees that there is no record of it, and proposes the record. For
// most entries of shared groups it does not; see IsForOthers.
//
// Session.Recorded is the number up to which all entries of a session are recorded. For these
// entries, the replicated log alone determines whether their messages may be sent again by their
// publishers.

// The kinds of deduplication records.
const (
	recordDelivered byte = iota + 1 // a session has an entry whose message may be sent again
	recordReleased                  // an exchange is over
	recordOwner                     // see RecordOwner
	recordQoS2Entry                 // a session has another entry of QoS 2
)

// DedupRecordsCommand starts a command to which deduplication records are appended.
func DedupRecordsCommand() []byte { return command(kindDedupRecords) }

// RecordDelivered returns the record that a session has an entry. It returns nil if no record is
// necessary, which is so at QoS 0 and 1 unless the publisher may send the message again. epoch and
// failoverIndex are Placement.MovedEpoch and Placement.FailoverIndex from when the session got the
// entry.
func RecordDelivered(clientID string, epoch, failoverIndex uint64, e *session.Entry) []byte {
	comesAgain := e.Fresh && e.Msg.Origin != nil
	if !comesAgain && e.QoS < 2 {
		return nil
	}
	kind := recordQoS2Entry
	if comesAgain {
		kind = recordDelivered
	}
	b := codec.AppendString([]byte{kind}, clientID)
	b = codec.AppendUint(codec.AppendUint(b, epoch), failoverIndex)
	b = codec.AppendString(codec.AppendUint(b, e.Seq), e.Share)
	if !comesAgain {
		return codec.AppendUint(codec.AppendUint(b, e.Msg.ID.Origin), e.Msg.ID.Number)
	}
	return record.AppendOrigin(codec.AppendString(b, e.Msg.Publisher), e.Msg.Origin)
}

// RecordReleased returns the record that a packet identifier of a client has been free since a
// logical time.
func RecordReleased(clientID string, packetID uint16, at uint64) []byte {
	b := codec.AppendUint(codec.AppendString([]byte{recordReleased}, clientID), uint64(packetID))
	return codec.AppendUint(b, at)
}

// RecordOwner returns a record without contents. When it has been applied, the node knows that it
// was still a member after it had written a QoS 2 message, or an acknowledgement of one, to the
// store. The node sends nothing about this message to the client before that. Otherwise a node that
// is cut off from the other nodes, but not from the store, could complete the exchange with the
// client, so that the store forgets the message. The sender of the message, which has no
// acknowledgement, would then send it to the session's successor, and the client would get it
// twice.
func RecordOwner() []byte { return []byte{recordOwner} }

func (s *State) applyDedupRecords(node string, r *codec.Reader) error {
	for r.More() {
		switch kind := r.Byte(); kind {
		case recordDelivered, recordQoS2Entry:
			id := r.String()
			epoch := r.Uint()
			failoverIndex := r.Uint()
			e := session.Entry{Seq: r.Uint(), Share: r.String(), Fresh: kind == recordDelivered}
			if kind == recordDelivered {
				e.Msg = &session.Message{Publisher: r.String(), Origin: record.ReadOrigin(r)}
			} else {
				id := session.ID{Origin: r.Uint(), Number: r.Uint()}
				e.QoS = 2
				e.Msg = &session.Message{ID: id}
			}
			if r.Err() != nil {
				return r.Err()
			}
			s.mu.Lock()
			if p := s.placement(id); p != nil && p.Owner == node &&
				p.MovedEpoch == epoch && p.FailoverIndex == failoverIndex { // not ended or moved
				s.recordEntry(id, &e)
			}
			s.mu.Unlock()
		case recordReleased:
			publisher := r.String()
			packetID := uint16(r.Uint())
			at := r.Uint()
			if r.Err() != nil {
				return r.Err()
			}
			s.Delivered.End(publisher, dedup.Key{PacketID: packetID}, at)
		case recordOwner:
		default:
			r.Fail()
		}
	}
	return r.Err()
}

// recordEntry records that a session has an entry. If its publisher may send the message again,
// recordEntry adds the delivery, but only once for each entry, since the exchange may be over when
// the entry is recorded again. The caller holds s.mu.
func (s *State) recordEntry(clientID string, e *session.Entry) {
	if e.QoS == 2 {
		s.node.SessionTook(clientID, e)
	}
	if !e.Fresh || e.Msg.Origin == nil {
		return
	}
	if sess := s.mutableSession(clientID); sess != nil {
		if e.Seq <= sess.Recorded {
			return
		}
		sess.Recorded = e.Seq
	}
	s.Delivered.Agree(e.Msg.Publisher, e.Msg.Origin, recipientOf(clientID, e))
}

// recipientOf returns the recipient of an entry's message: the session, or its shared group.
func recipientOf(clientID string, e *session.Entry) dedup.Recipient {
	if e.Share != "" {
		return dedup.Recipient{Kind: dedup.Group, Name: e.Share}
	}
	return dedup.Recipient{Kind: dedup.Session, Name: clientID, Seq: e.Seq}
}

// Unrecorded returns the entries of a session from a store for which its previous owner has
// proposed no records.
func (f *FailoverSession) Unrecorded() (entries []*session.Entry) {
	for i := range f.Stored.Entries {
		if e := &f.Stored.Entries[i]; f.isUnrecorded(e) {
			entries = append(entries, e)
		}
	}
	return entries
}

func (f *FailoverSession) isUnrecorded(e *session.Entry) bool {
	return e.Seq > f.Stored.Recorded && e.Fresh && e.Msg != nil && e.Msg.Origin != nil
}

// IsForOthers reports whether an entry is an Unrecorded one of a shared group, which the successor
// must not give to the client: the previous owner had not accepted the message, so its sender gives
// it to another member. A session that ends with its connection is an exception, because the owner
// may have accepted the message before the State had the session.
func (f *FailoverSession) IsForOthers(e *session.Entry) bool {
	return e.Share != "" && f.Stored.Expiry > 0 && f.isUnrecorded(e)
}

// TakeUnrecorded adds the deliveries of all Unrecorded entries on this node. It must be called
// before any of the messages can be sent again.
func (s *State) TakeUnrecorded(in *FailoverSession) {
	for _, e := range in.Unrecorded() {
		if in.IsForOthers(e) {
			continue
		}
		to := recipientOf(in.ClientID, e)
		if to.Kind == dedup.Group {
			// Only this node knows of it until the records are proposed. Before that, the message
			// must not go to another member.
			s.Delivered.Take(e.Msg.Publisher, e.Msg.Origin, to, true)
			continue
		}
		s.Delivered.Agree(e.Msg.Publisher, e.Msg.Origin, to)
	}
}

// IsReleasedRecord reports whether a deduplication record is a result of RecordReleased.
func IsReleasedRecord(record []byte) bool { return len(record) > 0 && record[0] == recordReleased }
