package fsm

import (
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/session"
)

// If the nodes share a store, the sessions are in the store and not in the replicated log. All
// nodes must nevertheless know which QoS 2 messages a session has had, and which exchanges are
// over. They learn this from notes in the log. A node proposes a note only after the store has the
// change that the note is about. If the node is lost in between, the heir of the session finds the
// entry in the store, sees that there is no note of it, and proposes the note. For most entries of
// shared groups it does not; see IsForOthers.
//
// Session.Recorded is the number up to which all entries of a session are noted. For these entries,
// the replicated log alone determines whether their messages may be sent again by their publishers.

// The kinds of notes.
const (
	noteHad   byte = iota + 1 // a session has an entry whose message may be sent again
	noteOver                  // an exchange is over
	noteHere                  // see RecordOwner
	noteTaken                 // a session has another entry of QoS 2
)

// DedupRecordsCommand begins a command to which notes are appended.
func DedupRecordsCommand() []byte { return command(kindNotes) }

// RecordDelivered returns the note that a session has an entry. It returns nil if no note is necessary,
// which is so at QoS 0 and 1 unless the publisher may send the message again. epoch and step are
// Owner.MovedEpoch and Owner.FailoverIndex at the moment at which the session got the entry.
func RecordDelivered(clientID string, epoch, step uint64, e *session.Entry) []byte {
	comesAgain := e.Fresh && e.Msg.Origin != nil
	if !comesAgain && e.QoS < 2 {
		return nil
	}
	kind := noteTaken
	if comesAgain {
		kind = noteHad
	}
	b := codec.AppendString([]byte{kind}, clientID)
	b = codec.AppendUint(codec.AppendUint(b, epoch), step)
	b = codec.AppendString(codec.AppendUint(b, e.Seq), e.Share)
	if !comesAgain {
		return codec.AppendUint(codec.AppendUint(b, e.Msg.ID.Origin), e.Msg.ID.Number)
	}
	return record.AppendOrigin(codec.AppendString(b, e.Msg.Publisher), e.Msg.Origin)
}

// RecordReleased returns the note that a packet identifier of a client is free since a moment.
func RecordReleased(clientID string, packetID uint16, moment uint64) []byte {
	b := codec.AppendUint(codec.AppendString([]byte{noteOver}, clientID), uint64(packetID))
	return codec.AppendUint(b, moment)
}

// RecordOwner returns a note without contents. When it has been applied, the node knows that it was
// still a member after it had written a QoS 2 message, or an acknowledgement of one, to the store.
// The node sends nothing about this message to the client before that. Otherwise a node that is cut
// off from the other nodes, but not from the store, could complete the exchange with the client, so
// that the store forgets the message. The sender of the message, which has no acknowledgement,
// would then send it to the session's heir, and the client would get it twice.
func RecordOwner() []byte { return []byte{noteHere} }

func (s *State) applyNotes(node string, r *codec.Reader) error {
	for r.More() {
		switch kind := r.Byte(); kind {
		case noteHad, noteTaken:
			id, epoch, step := r.String(), r.Uint(), r.Uint()
			e := session.Entry{Seq: r.Uint(), Share: r.String(), Fresh: kind == noteHad}
			if kind == noteHad {
				e.Msg = &session.Message{Publisher: r.String(), Origin: record.ReadOrigin(r)}
			} else {
				id := session.ID{Origin: r.Uint(), Number: r.Uint()}
				e.QoS, e.Msg = 2, &session.Message{ID: id}
			}
			if r.Err() != nil {
				return r.Err()
			}
			s.mu.Lock()
			if o := s.owners[id]; o != nil && o.Owner == node &&
				o.MovedEpoch == epoch && o.FailoverIndex == step { // the session has not ended or moved since
				s.noteEntry(id, &e)
			}
			s.mu.Unlock()
		case noteOver:
			publisher, packetID, moment := r.String(), uint16(r.Uint()), r.Uint()
			if r.Err() != nil {
				return r.Err()
			}
			s.Delivered.End(publisher, dedup.Key{PacketID: packetID}, moment)
		case noteHere:
		default:
			r.Fail()
		}
	}
	return r.Err()
}

// noteEntry records that a session has an entry. If its publisher may send the message again,
// noteEntry adds the delivery, but only once for each entry, since the exchange may be over when
// the entry is noted again. The caller holds s.mu.
func (s *State) noteEntry(clientID string, e *session.Entry) {
	if e.QoS == 2 {
		s.node.SessionTook(clientID, e)
	}
	if !e.Fresh || e.Msg.Origin == nil {
		return
	}
	if k := s.changeable(clientID); k != nil {
		if e.Seq <= k.Recorded {
			return
		}
		k.Recorded = e.Seq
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

// Unrecorded returns the entries of a session from a store for which its last home has proposed no
// notes.
func (in *FailoverSession) Unrecorded() (entries []*session.Entry) {
	for i := range in.Stored.Entries {
		if e := &in.Stored.Entries[i]; in.isUnnoted(e) {
			entries = append(entries, e)
		}
	}
	return entries
}

func (in *FailoverSession) isUnnoted(e *session.Entry) bool {
	return e.Seq > in.Stored.Recorded && e.Fresh && e.Msg != nil && e.Msg.Origin != nil
}

// IsForOthers reports whether an entry is an Unnoted one of a shared group, which the heir must not
// give to the client: the last home had not accepted the message, so its sender gives it to another
// member. A session that ends with its connection is an exception, because the home may have
// accepted the message before the State had the session.
func (in *FailoverSession) IsForOthers(e *session.Entry) bool {
	return e.Share != "" && in.Stored.Expiry > 0 && in.isUnnoted(e)
}

// TakeUnrecorded adds the deliveries of all Unnoted entries on this node. It must be called before any
// of the messages can be sent again.
func (s *State) TakeUnrecorded(in *FailoverSession) {
	for _, e := range in.Unrecorded() {
		if in.IsForOthers(e) {
			continue
		}
		to := recipientOf(in.ClientID, e)
		if to.Kind == dedup.Group {
			// Only this node knows of it until the notes are proposed. Before that, the message
			// must not go to another member.
			s.Delivered.Take(e.Msg.Publisher, e.Msg.Origin, to, true)
			continue
		}
		s.Delivered.Agree(e.Msg.Publisher, e.Msg.Origin, to)
	}
}
