package fsm

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
)

const snapshotVersion = 9

// The kinds of records in a snapshot.
const (
	snapRoute byte = iota + 1
	snapPlacement
	snapFailure
	snapMember
	snapSession
	snapEntry // of the last snapSession
	snapStore
	snapDelivered
	snapOther // a record of the Node
	snapEnded // the end of an exchange
	snapLock
	snapLockCount
	// These need level 3; see backlog_snapshot.go.
	snapSpool
	snapSums // of the last snapSession, and so are the next two
	snapRun
	snapWholeEntry // an entry to whose message no later record refers
	// These need level 6; see failover_absent.go.
	snapInheritance
	snapInheritedFilter // of the last snapInheritance
	// Only the levels 7 and 8 write these; see broadcasts_level7.go.
	snapLink
	snapLinked    // of the last snapSession
	snapBroadcast // from level 9 on
)

// Snapshot returns a function that writes the State as it is now. The function may be called later,
// while more commands are applied. others are records of the Node that belong to the snapshot.
func (s *State) Snapshot(others iter.Seq[[]byte]) (write func(io.Writer) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	clients := s.viewLocked()
	routes := s.viewRoutes()
	c := State{
		epoch: s.epoch, membershipIndex: s.membershipIndex, store: s.store,
		members: maps.Clone(s.members), failures: maps.Clone(s.failures),
		locks:   lockTable{maps.Clone(s.locks.byMessage), s.locks.count},
		backlog: backlog{lastRun: s.backlog.lastRun, period: s.backlog.period},
	}
	completeRun := s.backlog.completeRun
	applied := s.Applied()
	delivered := s.Delivered.Records(snapDelivered)
	ended := s.Delivered.EndRecords(snapEnded)
	writeBroadcasts := s.broadcastRecords()
	return func(w io.Writer) error {
		s.backlog.needed.Store(&Needed{Runs: clients.neededRuns(), LastRun: completeRun})
		out := newStreamWriter(w)
		head := codec.AppendUint(codec.AppendUint(nil, snapshotVersion), c.epoch)
		out.put(codec.AppendUint(codec.AppendUint(head, c.membershipIndex), applied))
		c.writeSpoolRecord(out, clients)
		writeRoutes(out, routes)
		c.writeFacts(out, clients)
		for _, b := range delivered {
			out.put(b)
		}
		for b := range ended {
			out.put(b)
		}
		writeBroadcasts(out)
		c.writeSessions(out, clients)
		if others != nil {
			var buf []byte
			for b := range others {
				buf = append(append(buf[:0], snapOther), b...)
				out.put(buf)
			}
		}
		return out.end()
	}
}

func writeRoutes(out *streamWriter, v *routeView) {
	var buf []byte
	for filter, r := range v.own {
		buf = codec.AppendString(append(buf[:0], snapRoute), r.Node)
		buf = r.Members.append(codec.AppendString(buf, filter))
		if r.Members.Period != 0 || r.rank != 0 { // from level 8 on
			buf = codec.AppendUint(codec.AppendUint(buf, r.Members.Period), r.rank)
		}
		out.put(buf)
	}
	for _, r := range v.inherited {
		buf = codec.AppendString(append(buf[:0], snapInheritance), r.Node)
		for _, name := range r.heirs {
			buf = codec.AppendString(buf, name)
		}
		out.put(buf)
		for filter := range filtersOf(v.pairs, r) {
			buf = codec.AppendString(append(buf[:0], snapInheritedFilter), filter)
			out.put(buf)
		}
	}
}

// writeFacts writes everything except routes and sessions.
func (s *State) writeFacts(out *streamWriter, v *view) {
	var buf []byte
	for id, c := range v.all {
		if c.placement != nil {
			buf = appendPlacement(append(buf[:0], snapPlacement), id, c.placement)
			out.put(buf)
		}
	}
	for name, losses := range s.failures {
		for i := range losses {
			out.put(appendFailure([]byte{snapFailure}, name, &losses[i]))
		}
	}
	for name, m := range s.members {
		b := codec.AppendUint(codec.AppendString([]byte{snapMember}, name), m.Since)
		out.put(codec.AppendUint(codec.AppendString(b, m.Reference), m.FailedOver))
	}
	out.put(s.store.append([]byte{snapStore}))
	s.locks.write(out)
}

func (s *State) writeSessions(out *streamWriter, v *view) {
	var e Encoder // writes each message once, even if several sessions have it
	for id, sess := range v.allSessions {
		e.buf = sess.appendHead(codec.AppendString(append(e.buf[:0], snapSession), id))
		out.put(e.buf)
		var runs []Run
		if sp := sess.spooled; sp != nil {
			out.put(sp.appendSums([]byte{snapSums}, s.backlog.period))
			runs = sp.runs
		}
		runsBefore := func(seq uint64) {
			for ; len(runs) > 0 && runs[0].From < seq; runs = runs[1:] {
				out.put(runs[0].record())
			}
		}
		for i := range sess.Entries {
			if sess.Entries[i].State == session.Done {
				continue
			}
			runsBefore(sess.Entries[i].Seq)
			e.buf = append(e.buf[:0], snapEntry)
			e.entry(&sess.Entries[i])
			out.put(e.buf)
		}
		runsBefore(none)
	}
}

// appendHead appends a session without its entries.
func (sess *Session) appendHead(b []byte) []byte {
	for _, n := range []uint64{
		uint64(sess.Expiry), uint64(sess.DisconnectedAt), sess.Top, sess.MaybeSentUpTo,
		sess.claimed, sess.Recorded,
	} {
		b = codec.AppendUint(b, n)
	}
	b = codec.AppendUint(sess.Creator().Append(b), uint64(sess.Subscriptions.Len()))
	for sub := range sess.Subscriptions.each {
		b = codec.AppendString(codec.AppendString(b, sub.filter), sub.encoded)
	}
	b = codec.AppendUint(b, uint64(len(sess.Received)))
	for packetID := range sess.Received {
		b = codec.AppendUint(b, uint64(packetID))
	}
	if sess.LastBroadcast != 0 { // from level 9 on
		b = codec.AppendUint(b, sess.LastBroadcast)
	}
	return b
}

func (sess *Session) readHead(r *codec.Reader) {
	sess.Expiry = r.Uint32()
	sess.DisconnectedAt = int64(r.Uint())
	sess.Top, sess.MaybeSentUpTo = r.Uint(), r.Uint()
	sess.claimed, sess.Recorded = r.Uint(), r.Uint()
	sess.SetCreator(ReadCreator(r))
	sess.Subscriptions = readSubscriptions(r)
	for range r.Count() {
		sess.SetReceived(uint16(r.Uint()), true)
	}
	if r.More() {
		sess.LastBroadcast = r.Uint()
	}
}

// Restore replaces the State by that of a snapshot. It calls other with each record of the Node,
// after it has restored everything else. other must copy what it keeps. If the snapshot cannot be
// read, the State is undefined.
func (s *State) Restore(src io.Reader, other func(r *codec.Reader) error) error {
	s.reset()
	in := newStreamReader(src)
	head, err := in.next()
	if err != nil {
		return err
	}
	r := codec.NewReader(head)
	if v := r.Uint(); v != snapshotVersion || r.Err() != nil {
		return fmt.Errorf("shoal: the snapshot has format %d, and this version reads format %d: "+
			"start the version that wrote it, or a later one", v, snapshotVersion)
	}
	epoch, index, applied := r.Uint(), r.Uint(), r.Uint()
	rest := restoring{placements: new(chunks.Map)}
	for {
		b, err := in.next()
		if err == io.EOF { //nolint:errorlint // next returns it as it is
			break
		}
		if err != nil {
			return err
		}
		if b[0] == snapWholeEntry {
			b = slices.Clone(b) // the payload of its message refers to it
		}
		*r = *codec.NewReader(b[1:])
		if b[0] != snapOther {
			err = s.restore(b[0], r, &rest)
		} else if err = s.finishClients(&rest); err == nil {
			err = other(r)
		}
		if err != nil {
			return err
		}
		// The entries of links wait until their session is complete, since its runs follow them.
		isDue := b[0] == snapWholeEntry || b[0] == snapSession && rest.links != nil
		if isDue && s.backlog.spool != nil {
			s.backlog.spool.Relieve()
		}
	}
	if err := s.finishClients(&rest); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.epoch, s.membershipIndex = epoch, index
	s.applied.Store(applied)
	return nil
}

// restoring has what later records of a snapshot refer to.
type restoring struct {
	decoder  decoder
	clientID string
	session  *Session
	links    []*link
	// placements has the records snapPlacement by ClientID. They wait for their sessions, which
	// come later in a snapshot, so that a fleet never has structs all at once.
	placements *chunks.Map
}

func (s *State) restore(kind byte, r *codec.Reader, rest *restoring) error {
	switch kind {
	case snapRoute:
		node := r.String()
		filter := r.String()
		m := readMembers(r)
		var rank uint64
		if r.More() {
			m.Period = r.Uint()
			rank = r.Uint()
		}
		if r.Err() == nil {
			s.setRoute(node, filter, m, rank)
		}
		return r.Err()
	case snapEnded:
		s.Delivered.RestoreEnd(r)
		return r.Err()
	case snapDelivered:
		s.Delivered.Restore(r)
		return r.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if rest.session != nil && kind != snapSession { // another goroutine may have taken a view
		rest.session = s.mutableSession(rest.clientID)
	}
	switch kind {
	case snapPlacement:
		id := r.StringRef()
		rest.placements.Put(id, string(r.Rest()))
	case snapInheritance, snapInheritedFilter:
		s.restoreInheritance(kind, r)
	case snapFailure:
		name, l := readFailure(r)
		s.failures[name] = append(s.failures[name], l)
	case snapMember:
		name := r.String()
		s.members[name] = Member{Since: r.Uint(), Reference: r.String(), FailedOver: r.Uint()}
	case snapStore:
		s.store = readStore(r)
	case snapLock:
		s.locks.restore(r)
	case snapLockCount:
		s.locks.count = r.Uint()
	case snapSession:
		return s.restoreSession(r, rest)
	case snapEntry:
		rest.decoder.r = r
		messages := len(rest.decoder.msgs)
		e := rest.decoder.entry()
		if len(rest.decoder.msgs) == messages && rest.session != nil {
			// Another session has the message too. Level 6 has kept such entries in memory for a
			// whole fleet, and a start must not wait until they are in the Spool.
			rest.session.Add(e)
		} else {
			s.restoreEntry(rest, e, r)
		}
	case snapLink, snapLinked:
		s.restoreLinks(kind, r, rest)
	case snapBroadcast:
		s.addBroadcast(r.String(), fanout.Read(r))
	case snapWholeEntry:
		s.restoreEntry(rest, record.ReadEntry(r), r)
	case snapSpool, snapSums, snapRun:
		return s.restoreSpooled(kind, r, rest.session)
	default:
		return fmt.Errorf("shoal: snapshot has a record of the unknown kind %d", kind)
	}
	return r.Err()
}

// restoreSession packs the previous client, and restores the next. The caller holds s.mu.
func (s *State) restoreSession(r *codec.Reader, rest *restoring) error {
	s.packRestored()
	id := r.String()
	sess := &Session{version: s.version}
	sess.readHead(r)
	s.lastBroadcast = max(s.lastBroadcast, sess.LastBroadcast)
	s.countBytes(id, sess, 1)
	s.sessions[id] = sess
	s.changed = append(s.changed, id)
	rest.clientID = id
	rest.session = sess
	encoded, ok := rest.placements.Get(id)
	if !ok || r.Err() != nil {
		return r.Err()
	}
	p, err := readPlacement(encoded)
	s.placements[id] = p
	sess.shareCreator(p)
	return err
}

// packRestored is packChanged, except that connected clients do not count as recent.
func (s *State) packRestored() {
	for _, id := range s.changed {
		s.pack(id)
	}
	s.changed = s.changed[:0]
}

// finishClients packs the last client, and restores the Placements that have got no session.
func (s *State) finishClients(rest *restoring) (err error) {
	if rest.session == nil && rest.placements.Len() == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.packRestored()
	rest.session = nil
	for id, encoded := range rest.placements.From("") {
		if _, isRecord := s.records.byID.Get(id); isRecord || s.placements[id] != nil {
			continue
		}
		s.placements[strings.Clone(id)], err = readPlacement(encoded)
		if err != nil {
			return err
		}
		s.pack(id)
	}
	rest.placements.Clear()
	return nil
}

// restoreEntry adds an entry that was read from r. The caller holds s.mu.
func (s *State) restoreEntry(rest *restoring, e session.Entry, r *codec.Reader) {
	if rest.session != nil && r.Err() == nil {
		rest.session.Add(e)
		s.markWaiting(rest.clientID, []session.Entry{e}, 0)
	}
}

// A snapshot is a stream of records, each after its length. It ends with an empty record, so that
// an incomplete snapshot is detected.

const maxStreamRecord = 1 << 30

type streamWriter struct {
	w   *bufio.Writer
	err error
}

func newStreamWriter(w io.Writer) *streamWriter {
	return &streamWriter{w: bufio.NewWriterSize(w, 64<<10)}
}

func (s *streamWriter) put(record []byte) {
	if s.err != nil {
		return
	}
	_, s.err = s.w.Write(binary.AppendUvarint(s.w.AvailableBuffer(), uint64(len(record))))
	if s.err == nil {
		_, s.err = s.w.Write(record)
	}
}

func (s *streamWriter) end() error {
	s.put(nil)
	if s.err != nil {
		return s.err
	}
	return s.w.Flush()
}

type streamReader struct {
	r   *bufio.Reader
	buf []byte
}

func newStreamReader(r io.Reader) *streamReader {
	return &streamReader{r: bufio.NewReaderSize(r, 64<<10)}
}

// next returns the next record, or io.EOF after the last. It is valid until the next call.
func (s *streamReader) next() ([]byte, error) {
	n, err := binary.ReadUvarint(s.r)
	if err != nil {
		return nil, fmt.Errorf("shoal: snapshot ends early: %w",
			errors.Join(err, io.ErrUnexpectedEOF))
	}
	if n == 0 {
		return nil, io.EOF
	}
	if n > maxStreamRecord {
		return nil, fmt.Errorf("shoal: snapshot is damaged: a record of %d bytes", n)
	}
	s.buf = slices.Grow(s.buf[:0], int(n))
	b := s.buf[:n]
	if _, err := io.ReadFull(s.r, b); err != nil {
		return nil, fmt.Errorf("shoal: snapshot ends early: %w", err)
	}
	return b, nil
}
