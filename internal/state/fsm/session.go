package fsm

import (
	"cmp"
	"maps"
	"slices"
	"sort"

	"github.com/shoalmq/shoal/internal/state/session"
)

// Session is a persistent session in the form in which all nodes have it, so that any node can
// continue it. If the nodes share a store, the session itself is there. Then the State has only its
// subscriptions, which determine the routes of its successor, and what deduplication records tell
// (dedup_records.go).
//
// A Session that a view or a successor reads never changes. It is replaced by a copy before the
// next change.
type Session struct {
	version uint64 // the Session may be changed while this is State.version

	Expiry         uint32   // Session Expiry Interval
	ended          int32    // number of Entries that have ended
	creator        *Creator // nil for the zero Creator; it may be shared
	DisconnectedAt int64    // when the client disconnected, in Unix seconds; 0 while connected
	Subscriptions  Subscriptions
	// Entries are in the order of their numbers. Entries that have ended have no message.
	Entries []session.Entry
	spooled *spooled // the entries that are not among Entries, or nil
	Top     uint64   // the greatest number of all entries so far
	// LastBroadcast is the position in the list of the owner, or 0; see package fanout.
	LastBroadcast uint64
	// MaybeSentUpTo is the number up to which a failed node may have sent entries without telling
	// the others.
	MaybeSentUpTo uint64
	// Epoch is the epoch of the last claim of which a shared store knew when DisconnectedAt was
	// written. It is only set in a Session that was read from there.
	Epoch uint64
	// claimed is the epoch of the last claim, 0 if the client has disconnected since. If the nodes
	// share a store, the State does not know when clients disconnect.
	claimed uint64
	// served is what claimed was in the failover at the membership index servedAt. Both are set by
	// the first claim after that failover, and are not in a snapshot.
	served, servedAt uint64
	// Recorded is the number up to which all entries are recorded; see dedup_records.go.
	Recorded uint64
	Received map[uint16]struct{} // packet identifiers of QoS 2 messages from the client
}

// Creator returns the Creator from a change or a store. Placement.Creator has precedence.
func (sess *Session) Creator() Creator {
	if sess.creator == nil {
		return Creator{}
	}
	return *sess.creator
}

// SetCreator sets the Creator.
func (sess *Session) SetCreator(c Creator) {
	sess.creator = nil
	if c != (Creator{}) {
		sess.creator = new(c)
	}
}

// shareCreator lets the session refer to the Creator of a Placement, if that is the same.
func (sess *Session) shareCreator(p *Placement) {
	if sess.creator != nil && *sess.creator == p.Creator {
		sess.creator = &p.Creator
	}
}

// mutableSession returns the stored session of a client for changes, nil if there is none. The
// caller holds s.mu, as for all unexported functions in this file.
func (s *State) mutableSession(clientID string) *Session {
	s.unpack(clientID)
	sess := s.sessions[clientID]
	if sess == nil || sess.version == s.version {
		return sess
	}
	own := *sess
	own.version = s.version
	own.Subscriptions = sess.Subscriptions.clone()
	own.Received = maps.Clone(sess.Received)
	own.Entries = slices.Clone(sess.Entries)
	own.spooled = sess.spooled.clone()
	s.sessions[clientID] = &own
	return &own
}

// ensureSession returns the stored session of a client for changes, and creates it if there is
// none.
func (s *State) ensureSession(clientID string) *Session {
	if sess := s.mutableSession(clientID); sess != nil {
		return sess
	}
	sess := &Session{version: s.version}
	s.countBytes(clientID, sess, 1)
	s.sessions[clientID] = sess
	return sess
}

// freeze marks a session as read by others, so that it never changes again.
func (s *State) freeze(sess *Session) *Session {
	if sess.version == s.version { // otherwise others may be reading it already
		sess.version = 0
	}
	return sess
}

// HasEnded reports whether the session has ended with its connection. It is still stored for the
// messages that it redelivers, and no later connection of its client gets these from it.
func (sess *Session) HasEnded() bool { return sess.Expiry == 0 && sess.DisconnectedAt != 0 }

// claim records that the owner has claimed the client. failoverIndex is that of the Placement.
func (sess *Session) claim(epoch, failoverIndex uint64) {
	if sess.servedAt != failoverIndex {
		sess.served = sess.claimed
		sess.servedAt = failoverIndex
	}
	sess.claimed = epoch
	sess.DisconnectedAt = 0
}

// servedBefore returns FailoverSession.Served for the last failover of the session.
func (sess *Session) servedBefore(failoverIndex uint64) uint64 {
	if sess.servedAt == failoverIndex {
		return sess.served
	}
	return sess.claimed
}

// Queued returns the number and the cost of the messages that are queued or in flight, wherever
// they are. None of them can be removed as expired before firstExpiry, which is 0 for never.
func (sess *Session) Queued() (size session.Size, firstExpiry int64) {
	if sess.spooled != nil {
		size = sess.spooled.sums.Size
		firstExpiry = sess.spooled.sums.FirstExpiry
	}
	for i := range sess.Entries {
		e := &sess.Entries[i]
		if e.State == session.Done {
			continue
		}
		size.Len++
		size.Bytes += e.Msg.Cost()
		if e.State == session.Queued {
			firstExpiry = session.Earlier(firstExpiry, e.ExpiresUnsent())
		}
	}
	return size, firstExpiry
}

// ListedBytes returns the cost of the messages that are Listed, wherever they are.
func (sess *Session) ListedBytes() (bytes int) {
	if sess.spooled != nil {
		bytes = sess.spooled.sums.Listed
	}
	for i := range sess.Entries {
		if e := &sess.Entries[i]; e.Listed {
			bytes += e.Msg.Cost()
		}
	}
	return bytes
}

// RecordBytes returns about how much memory the ClientIDs and the subscriptions of all stored
// sessions take.
func (s *State) RecordBytes() int { return max(0, int(s.recordBytes.Load())) }

// recordOverhead is about what a record has besides its ClientID and its subscriptions.
const recordOverhead = 32

// countBytes adds a session to RecordBytes if sign is 1, and subtracts it if sign is -1.
func (s *State) countBytes(clientID string, sess *Session, sign int) {
	s.recordBytes.Add(int64(sign * (recordOverhead + len(clientID) + sess.Subscriptions.bytes())))
}

// markOwnerFailed records that the owner of the session failed. If the client was connected, the
// owner may have sent all queued messages.
func (sess *Session) markOwnerFailed() {
	if sess.claimed != 0 {
		sess.MaybeSentUpTo = sess.Top
	}
}

// ForgetExchanges records that no publisher sends one of the messages again, because the exchanges
// with the publishers are not known any more. It removes their origins, whose logical times a new
// cluster would compare with its own. It reports whether that changes anything.
func (sess *Session) ForgetExchanges() (changed bool) {
	for i := range sess.Entries {
		e := &sess.Entries[i]
		bare := e.Msg.WithoutOrigin()
		changed = changed || e.Fresh || bare != e.Msg
		e.Fresh = false
		e.Msg = bare
	}
	return changed
}

// MarkPossiblyDelivered records that the client may have got the queued entries on a connection
// that nobody knows of any more [MQTT-3.3.1-1]. The QoS 2 messages of shared groups are excepted,
// since they are not sent before the store knows of the connection.
func MarkPossiblyDelivered(entries []session.Entry) {
	for i := range entries {
		e := &entries[i]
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
func (sess *Session) findLive(seq uint64) (int, bool) {
	i, ok := FindEntry(sess.Entries, seq)
	return i, ok && sess.Entries[i].State != session.Done
}

// SetSubscription sets an encoded subscription, or removes it if encoded is empty.
func (sess *Session) SetSubscription(filter string, encoded []byte) {
	if len(encoded) == 0 {
		sess.Subscriptions.delete(filter)
		return
	}
	sess.Subscriptions.put(filter, encoded)
}

// SetReceived records whether the client uses a packet identifier for a QoS 2 message.
func (sess *Session) SetReceived(packetID uint16, taken bool) {
	if !taken {
		delete(sess.Received, packetID)
		return
	}
	if sess.Received == nil {
		sess.Received = make(map[uint16]struct{})
	}
	sess.Received[packetID] = struct{}{}
}

// Add adds an entry.
func (sess *Session) Add(e session.Entry) {
	if n := len(sess.Entries); n > 0 && e.Seq < sess.Entries[n-1].Seq { // see Changes.Keep
		at, _ := FindEntry(sess.Entries, e.Seq)
		sess.Entries = slices.Insert(sess.Entries, at, e)
	} else {
		sess.Entries = append(sess.Entries, e)
	}
	sess.Top = max(sess.Top, e.Seq)
}

// sent records that all entries up to a number have been sent, with the packet identifiers that
// follow from their numbers. Changes.Odd corrects the others.
func (sess *Session) sent(seq uint64) {
	behind := sort.Search(len(sess.Entries), func(i int) bool { return sess.Entries[i].Seq > seq })
	ended := 0
	for i := behind - 1; i >= 0; i-- {
		e := &sess.Entries[i]
		if e.State == session.Done {
			ended++
			continue
		}
		if e.State != session.Queued {
			break // earlier entries were sent before this one
		}
		e.State = session.Sent
		e.PacketID = session.IDOf(e.Seq)
	}
	// Behind an entry that stays unanswered, each call would pass the same ended entries again.
	if ended > behind/2 {
		sess.compactFront(behind)
	}
}

// compactFront removes the ended entries among the first n. The later entries do not move.
func (sess *Session) compactFront(n int) {
	first := n
	for _, e := range slices.Backward(sess.Entries[:n]) {
		if e.State == session.Done {
			sess.ended--
		} else {
			first--
			sess.Entries[first] = e
		}
	}
	clear(sess.Entries[:first])
	sess.Entries = sess.Entries[first:]
}

// end records that an entry has ended.
func (sess *Session) end(seq uint64) {
	if i, ok := sess.findLive(seq); ok {
		sess.Entries[i] = session.Entry{Seq: seq, State: session.Done}
		sess.ended++
	}
}

// compact removes entries that have ended, unless most entries would have to move for that.
func (sess *Session) compact() {
	for len(sess.Entries) > 0 && sess.Entries[0].State == session.Done {
		sess.Entries[0] = session.Entry{}
		sess.Entries = sess.Entries[1:]
		sess.ended--
	}
	if int(sess.ended) > len(sess.Entries)/2 {
		sess.Entries = slices.DeleteFunc(sess.Entries, func(e session.Entry) bool {
			return e.State == session.Done
		})
		sess.ended = 0
	}
	if len(sess.Entries) == 0 {
		sess.Entries = nil
	}
}

// truncate removes the entries with greater numbers than seq.
func (sess *Session) truncate(seq uint64) {
	from, _ := FindEntry(sess.Entries, seq+1)
	for _, e := range sess.Entries[from:] {
		if e.State == session.Done {
			sess.ended--
		}
	}
	clear(sess.Entries[from:])
	sess.Entries = sess.Entries[:from]
}

// Stored returns the stored session of a client in the form in which its owner can restore it, nil
// if there is none or if node is not its owner.
func (s *State) Stored(node, clientID string) *FailoverSession {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess := s.session(clientID)
	p := s.placement(clientID)
	if sess == nil || p == nil || p.Owner != node {
		return nil
	}
	return &FailoverSession{ClientID: clientID, Stored: s.freeze(sess), Placement: *p}
}

// Numbers returns the numbers of the messages of a stored session up to a number, in order, except
// for a range. It does not read the Spool, and so may return numbers of messages that have ended.
func (s *State) Numbers(clientID string, upTo uint64, except Range) (list []uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	sess := s.session(clientID)
	if sess == nil {
		return nil
	}
	for i := range sess.Entries {
		if e := &sess.Entries[i]; e.State != session.Done && e.Seq <= upTo && !except.Has(e.Seq) {
			list = append(list, e.Seq)
		}
	}
	for _, run := range cmp.Or(sess.spooled, new(spooled)).runs {
		for seq := run.From; seq <= min(run.Through, upTo); seq++ {
			if except.Has(seq) {
				seq = except.Through
			} else {
				list = append(list, seq)
			}
		}
	}
	slices.Sort(list)
	return list
}

// Share makes entries of a session refer to the messages that the State has. A message for many
// sessions is then in memory only once.
func (s *State) Share(clientID string, entries []session.Entry) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	sess := s.session(clientID)
	if sess == nil {
		return
	}
	for i := range entries {
		e := &entries[i]
		if at, ok := FindEntry(sess.Entries, e.Seq); ok {
			if m := sess.Entries[at].Msg; m != nil && m.ID == e.Msg.ID {
				e.Msg = m
			}
		}
	}
}
