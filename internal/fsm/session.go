package fsm

import (
	"maps"
	"slices"
	"sort"

	"github.com/shoalmq/shoal/internal/session"
)

// Session is a session that outlives its connection, in the form in which all nodes have it, so
// that any node can continue it. If the nodes share a store, the session itself is there. Then the
// State has only its subscriptions, which determine the routes of its heir, and what notes tell
// (notes.go).
//
// A Session that a snapshot or an heir reads never changes. It is replaced by a copy before the
// next change.
type Session struct {
	version uint64 // the Session may be changed while this is State.version

	Expiry         uint32  // Session Expiry Interval
	Creator        Creator // from a change or a store; Owner.Creator has precedence
	DisconnectedAt int64   // when the client disconnected, in Unix seconds; 0 while it is connected
	Subscriptions  map[string][]byte
	// Entries are in the order of their numbers. Entries that have ended have no message.
	Entries []session.Entry
	ended   int    // number of Entries that have ended
	Top     uint64 // the greatest number of all entries so far
	// MaybeSentUpTo is the number up to which a lost node may have sent entries without telling the others.
	MaybeSentUpTo uint64
	// Epoch is the epoch of the last claim of which a shared store knew when it had Away. It is
	// only set in a Session that was read from there.
	Epoch uint64
	// claimed is the epoch of the last claim, 0 if the client has disconnected since. If the nodes
	// share a store, the State does not know when clients disconnect.
	claimed uint64
	// Recorded is the number up to which all entries are noted; see notes.go.
	Recorded uint64
	Received map[uint16]struct{} // packet identifiers of QoS 2 messages from the client
}

// changeable returns the kept session of a client for changes, nil if there is none. The caller
// holds s.mu, as for all functions in this file.
func (s *State) changeable(clientID string) *Session {
	k := s.kept[clientID]
	if k == nil || k.version == s.version {
		return k
	}
	own := *k
	own.version = s.version
	own.Subscriptions, own.Received = maps.Clone(k.Subscriptions), maps.Clone(k.Received)
	own.Entries = slices.Clone(k.Entries)
	s.kept[clientID] = &own
	return &own
}

// keep returns the kept session of a client for changes, and creates it if there is none.
func (s *State) keep(clientID string) *Session {
	if k := s.changeable(clientID); k != nil {
		return k
	}
	k := &Session{version: s.version}
	s.kept[clientID] = k
	return k
}

// share marks k as read by others, so that it never changes again.
func (k *Session) share() *Session {
	k.version = 0
	return k
}

// HasEnded reports whether the session has ended with its connection. It is still kept for the
// messages that it hands on, and no later connection of its client gets these from it.
func (k *Session) HasEnded() bool { return k.Expiry == 0 && k.DisconnectedAt != 0 }

// suspend records that the home of the session was lost. If the client was connected, the home may
// have sent all queued messages.
func (k *Session) suspend() {
	if k.claimed != 0 {
		k.MaybeSentUpTo = k.Top
	}
}

// ForgetExchanges records that no publisher sends one of the messages again, because the exchanges
// with the publishers are not known any more. It removes their origins, whose moments a new cluster
// would compare with its own. It reports whether that changes anything.
func (k *Session) ForgetExchanges() (changed bool) {
	for i := range k.Entries {
		e := &k.Entries[i]
		bare := e.Msg.WithoutOrigin()
		changed = changed || e.Fresh || bare != e.Msg
		e.Fresh, e.Msg = false, bare
	}
	return changed
}

// ForgetConnections records that the client may have had a connection that nobody knows of any
// more, and has got the queued messages on it [MQTT-3.3.1-1]. The QoS 2 messages of shared groups
// are excepted, since they are not sent before the store knows of the connection.
func (k *Session) ForgetConnections() {
	for i := range k.Entries {
		e := &k.Entries[i]
		if e.State == session.Queued && (e.QoS == 1 || (e.QoS == 2 && e.Share == "")) {
			e.PossiblyDelivered = true
		}
	}
}

// FindEntry finds an entry by its number.
func FindEntry(entries []session.Entry, seq uint64) (int, bool) {
	i := sort.Search(len(entries), func(i int) bool { return entries[i].Seq >= seq })
	return i, i < len(entries) && entries[i].Seq == seq
}

// findLive finds an entry that has not ended.
func (k *Session) findLive(seq uint64) (int, bool) {
	i, ok := FindEntry(k.Entries, seq)
	return i, ok && k.Entries[i].State != session.Done
}

// SetSubscription sets an encoded subscription, or removes it if encoded is empty.
func (k *Session) SetSubscription(filter string, encoded []byte) {
	if len(encoded) == 0 {
		delete(k.Subscriptions, filter)
		return
	}
	if k.Subscriptions == nil {
		k.Subscriptions = make(map[string][]byte)
	}
	k.Subscriptions[filter] = slices.Clone(encoded)
}

// SetReceived records whether the client uses a packet identifier for a QoS 2 message.
func (k *Session) SetReceived(packetID uint16, taken bool) {
	if !taken {
		delete(k.Received, packetID)
		return
	}
	if k.Received == nil {
		k.Received = make(map[uint16]struct{})
	}
	k.Received[packetID] = struct{}{}
}

// Add appends an entry.
func (k *Session) Add(e session.Entry) {
	k.Entries = append(k.Entries, e)
	k.Top = max(k.Top, e.Seq)
}

// sent records that all entries up to a number have been sent, with the packet identifiers that
// follow from their numbers. Changes.Odd corrects the others.
func (k *Session) sent(seq uint64) {
	behind := sort.Search(len(k.Entries), func(i int) bool { return k.Entries[i].Seq > seq })
	for i := behind - 1; i >= 0; i-- {
		e := &k.Entries[i]
		if e.State != session.Queued && e.State != session.Done {
			return // earlier entries were sent before this one
		}
		if e.State == session.Queued {
			e.State, e.PacketID = session.Sent, session.IDOf(e.Seq)
		}
	}
}

// end records that an entry has ended.
func (k *Session) end(seq uint64) {
	if i, ok := k.findLive(seq); ok {
		k.Entries[i] = session.Entry{Seq: seq, State: session.Done}
		k.ended++
	}
}

// tidy removes entries that have ended, unless most entries would have to move for that.
func (k *Session) tidy() {
	for len(k.Entries) > 0 && k.Entries[0].State == session.Done {
		k.Entries[0] = session.Entry{}
		k.Entries = k.Entries[1:]
		k.ended--
	}
	if k.ended > len(k.Entries)/2 {
		k.Entries = slices.DeleteFunc(k.Entries, func(e session.Entry) bool {
			return e.State == session.Done
		})
		k.ended = 0
	}
	if len(k.Entries) == 0 {
		k.Entries = nil
	}
}

// cut removes the entries with greater numbers than seq.
func (k *Session) cut(seq uint64) {
	from, _ := FindEntry(k.Entries, seq+1)
	for _, e := range k.Entries[from:] {
		if e.State == session.Done {
			k.ended--
		}
	}
	clear(k.Entries[from:])
	k.Entries = k.Entries[:from]
}
