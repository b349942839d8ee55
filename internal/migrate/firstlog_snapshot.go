package migrate

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// A snapshot is a stream of records, each behind its length, with an empty one at the end. The
// first record starts with snapshotVersion, and each further one with its kind.
const (
	snapshotVersion = 6
	maxRecord       = 1 << 30
)

// The kinds of records.
const (
	snapRoute byte = iota + 1
	snapClient
	snapRetained
	snapFailure
	snapMember
	snapSession
	snapEntry // of the last snapSession
	snapBan
	snapStore
	snapDedup
)

// IsFirstSnapshot reports whether a snapshot has the first format. It consumes nothing.
func IsFirstSnapshot(in *bufio.Reader) bool {
	head, err := in.Peek(2) // the first record is short, so its length takes one byte
	return err == nil && head[0] < 0x80 && head[1] == snapshotVersion
}

// RestoreFirstLog returns the state in a snapshot for which IsFirstSnapshot is true.
func RestoreFirstLog(in *bufio.Reader) (*FirstLog, error) {
	s := NewFirstLog()
	var d entryReader
	var last *storedSession
	for first := true; ; first = false {
		b, err := nextRecord(in)
		if err != nil {
			return nil, fmt.Errorf("the snapshot of release %s is damaged: %w", FirstRelease, err)
		}
		if len(b) == 0 {
			return s, nil
		}
		r := codec.NewReader(b)
		d.r = r
		switch {
		case first:
			_ = r.Uint()
			s.epoch = r.Uint()
			_ = r.Uint()
			s.applied = r.Uint()
		case b[0] == snapEntry && last != nil:
			r.Byte()
			last.add(d.entry())
		case b[0] == snapSession:
			r.Byte()
			last = s.restoreSession(r)
		default:
			s.restoreRecord(r)
		}
		if r.Err() != nil {
			return nil, fmt.Errorf("the snapshot of release %s has a damaged record of kind %d: %w",
				FirstRelease, b[0], r.Err())
		}
	}
}

func nextRecord(in *bufio.Reader) ([]byte, error) {
	n, err := binary.ReadUvarint(in)
	if err != nil {
		return nil, err
	}
	if n > maxRecord {
		return nil, fmt.Errorf("a record of %d bytes", n)
	}
	var b bytes.Buffer // it grows with the data, not with what the length claims
	_, err = io.CopyN(&b, in, int64(n))
	return b.Bytes(), err
}

func (s *FirstLog) restoreSession(r *codec.Reader) *storedSession {
	k := s.session(r.String())
	k.expiry = r.Uint32()
	k.disconnectedAt = int64(r.Uint())
	k.top = r.Uint()
	k.maybeSentUpTo = r.Uint()
	k.claimed = r.Uint()
	_ = r.Uint()
	k.readSubscriptions(r)
	for range r.Count() {
		k.received[uint16(r.Uint())] = struct{}{}
	}
	return k
}

func (s *FirstLog) restoreRecord(r *codec.Reader) {
	switch r.Byte() {
	case snapRoute, snapFailure, snapDedup:
	case snapClient:
		s.restoreClient(r)
	case snapRetained:
		s.retain(readMessage(r))
	case snapMember:
		s.members[r.String()] = struct{}{}
	case snapBan: // as a command that adds it, at the time 0
		head := codec.AppendUint(codec.AppendBool(nil, false), 0)
		s.bans = append(s.bans, append(head, r.Rest()...))
	case snapStore:
		s.restorer = r.String()
		s.restored = r.Bool()
		s.sharedStore = s.restored || s.restorer != ""
	default:
		r.Fail()
	}
}

func (s *FirstLog) restoreClient(r *codec.Reader) {
	id := r.String()
	c := &client{node: r.String(), owner: r.String(), epoch: r.Uint()}
	if will := r.Bytes(); len(will) > 0 {
		c.will = will
	}
	_ = r.String()
	c.movedEpoch = r.Uint()
	_ = r.Uint()
	for range r.Count() { // earlier failovers
		r.Uint()
	}
	for range r.Count() {
		var d dueWill
		d.epoch = r.Uint()
		_ = r.String()
		d.will = r.Bytes()
		_ = r.Bool()
		c.due = append(c.due, d)
	}
	s.clients[id] = c
}
