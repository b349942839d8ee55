package fsm

import (
	"fmt"
	"io"
	"maps"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/session"
)

const snapshotVersion = 9

// The kinds of records in a snapshot.
const (
	snapRoute byte = iota + 1
	snapOwner
	snapLoss
	snapMember
	snapSession
	snapEntry // of the last snapSession
	snapStore
	snapDelivered
	snapOther // a record of the Node
	snapEnded // the end of an exchange
	snapAward
	snapAwardCount
)

// Snapshot returns a function that writes the State as it is now. The function may be called later,
// while more commands are applied. others are records of the Node that belong to the snapshot.
func (s *State) Snapshot(others [][]byte) (write func(io.Writer) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := State{
		epoch: s.epoch, step: s.step, store: s.store, members: maps.Clone(s.members),
		losses: maps.Clone(s.losses), owners: maps.Clone(s.owners), kept: maps.Clone(s.kept),
		awards: awards{maps.Clone(s.awards.byMessage), s.awards.count},
	}
	var routes []*Route
	for _, m := range s.routes {
		for _, r := range m {
			routes = append(routes, r)
		}
	}
	applied, delivered := s.Applied(), s.Delivered.Records(snapDelivered)
	ended := s.Delivered.EndRecords(snapEnded)
	s.version++ // from now on, a session is copied before it changes
	return func(w io.Writer) error {
		out := newStreamWriter(w)
		head := codec.AppendUint(codec.AppendUint(nil, snapshotVersion), c.epoch)
		out.put(codec.AppendUint(codec.AppendUint(head, c.step), applied))
		c.writeFacts(out, routes)
		for _, b := range delivered {
			out.put(b)
		}
		for b := range ended {
			out.put(b)
		}
		c.writeSessions(out)
		for _, b := range others {
			out.put(append([]byte{snapOther}, b...))
		}
		return out.end()
	}
}

// writeFacts writes everything except sessions.
func (s *State) writeFacts(out *streamWriter, routes []*Route) {
	for _, r := range routes {
		filter := r.Filter
		if r.Group != "" {
			filter = r.Group
		}
		b := codec.AppendString(codec.AppendString([]byte{snapRoute}, r.Node), filter)
		out.put(r.Members.append(b))
	}
	for id, o := range s.owners {
		out.put(appendOwner([]byte{snapOwner}, id, o))
	}
	for name, losses := range s.losses {
		for i := range losses {
			out.put(appendLoss([]byte{snapLoss}, name, &losses[i]))
		}
	}
	for name, m := range s.members {
		b := codec.AppendUint(codec.AppendString([]byte{snapMember}, name), m.Since)
		out.put(codec.AppendUint(codec.AppendString(b, m.Reference), m.FailedOver))
	}
	out.put(s.store.append([]byte{snapStore}))
	s.awards.write(out)
}

func (s *State) writeSessions(out *streamWriter) {
	var e Encoder // writes each message once, even if several sessions have it
	for id, k := range s.kept {
		out.put(k.appendHead(codec.AppendString([]byte{snapSession}, id)))
		for i := range k.Entries {
			if k.Entries[i].State == session.Done {
				continue
			}
			e.buf = append(e.buf[:0], snapEntry)
			e.entry(&k.Entries[i])
			out.put(e.buf)
		}
	}
}

// appendHead appends a session without its entries.
func (k *Session) appendHead(b []byte) []byte {
	for _, n := range []uint64{
		uint64(k.Expiry), uint64(k.DisconnectedAt), k.Top, k.MaybeSentUpTo, k.claimed, k.Recorded,
	} {
		b = codec.AppendUint(b, n)
	}
	b = codec.AppendUint(k.Creator.Append(b), uint64(len(k.Subscriptions)))
	for filter, encoded := range k.Subscriptions {
		b = codec.AppendBytes(codec.AppendString(b, filter), encoded)
	}
	b = codec.AppendUint(b, uint64(len(k.Received)))
	for packetID := range k.Received {
		b = codec.AppendUint(b, uint64(packetID))
	}
	return b
}

func (k *Session) readHead(r *codec.Reader) {
	k.Expiry, k.DisconnectedAt = r.Uint32(), int64(r.Uint())
	k.Top, k.MaybeSentUpTo, k.claimed, k.Recorded = r.Uint(), r.Uint(), r.Uint(), r.Uint()
	k.Creator = ReadCreator(r)
	for range r.Count() {
		k.SetSubscription(r.String(), r.Bytes())
	}
	for range r.Count() {
		k.SetReceived(uint16(r.Uint()), true)
	}
}

// Restore replaces the State by that of a snapshot. It calls other with each record of the Node,
// after it has restored everything else. If the snapshot cannot be read, the State is undefined.
func (s *State) Restore(src io.Reader, other func(r *codec.Reader) error) error {
	s.reset()
	in := newStreamReader(src)
	head, err := in.next()
	if err != nil {
		return err
	}
	r := codec.NewReader(head)
	if v := r.Uint(); v != snapshotVersion || r.Err() != nil {
		return fmt.Errorf("shoal: snapshot of version %d, this program reads %d", v,
			snapshotVersion)
	}
	epoch, step, applied := r.Uint(), r.Uint(), r.Uint()
	var rest restoring
	for {
		b, err := in.next()
		if err == io.EOF { //nolint:errorlint // next returns it as it is
			break
		}
		if err != nil {
			return err
		}
		if b[0] == snapOther {
			err = other(codec.NewReader(b[1:]))
		} else {
			err = s.restore(b[0], codec.NewReader(b[1:]), &rest)
		}
		if err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.epoch, s.step = epoch, step
	s.applied.Store(applied)
	return nil
}

// restoring has what later records of a snapshot refer to.
type restoring struct {
	decoder decoder
	session *Session
}

func (s *State) restore(kind byte, r *codec.Reader, rest *restoring) error {
	switch kind {
	case snapRoute:
		node, filter, m := r.String(), r.String(), readMembers(r)
		if r.Err() == nil {
			s.SetRoute(node, filter, m)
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
	switch kind {
	case snapOwner:
		id, o := readOwner(r)
		s.owners[id] = o
	case snapLoss:
		name, l := readLoss(r)
		s.losses[name] = append(s.losses[name], l)
	case snapMember:
		name := r.String()
		s.members[name] = Member{Since: r.Uint(), Reference: r.String(), FailedOver: r.Uint()}
	case snapStore:
		s.store = readStore(r)
	case snapAward:
		s.awards.restore(r)
	case snapAwardCount:
		s.awards.count = r.Uint()
	case snapSession:
		rest.session = s.keep(r.String())
		rest.session.readHead(r)
	case snapEntry:
		rest.decoder.r = r
		if e := rest.decoder.entry(); rest.session != nil && r.Err() == nil {
			rest.session.Add(e)
		}
	default:
		return fmt.Errorf("shoal: snapshot has a record of the unknown kind %d", kind)
	}
	return r.Err()
}
