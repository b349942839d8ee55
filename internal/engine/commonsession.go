package engine

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
)

// Records of a session in a store that all nodes share. They are those of durable.go, except that
// everything is in the session's own Space, which only one node writes at a time. Space
// "sessions" is not used, because all nodes would have to write it.
//
//	Space "session/ClientID"  key "m"  → Session Expiry Interval, time of disconnection,
//	                                     creator, epoch of the last claim
//
// A Space without "m" is not a session.

const sessionPrefix = "session/"

var metaKey = []byte{'m'}

// metaOp returns the Op that stores the record "m". The caller holds s.mu.
func (s *session) metaOp() Op {
	return Op{
		Space: sessionSpace(s.clientID), Key: metaKey,
		Value: codec.AppendUint(s.creator.Append(appendMeta(record.New(), s)), s.epoch),
	}
}

// writeWhole replaces the contents of the session's Space in one commit. The caller holds s.mu.
func (j *commonLog) writeWhole(s *session) {
	space := sessionSpace(s.clientID)
	ops := append([]Op{{Space: space}, s.metaOp()}, s.wholeOps()...)
	j.write(space, s.fence, s.noteEntries(), ops...)
}

// writeNotes writes the record "m", and notes all entries again: the last home may have been lost
// before it could propose the notes. The caller holds s.mu.
func (j *commonLog) writeNotes(s *session) {
	j.write(sessionSpace(s.clientID), s.fence, s.noteEntries(), s.metaOp())
}

// attached makes QoS 2 messages wait until the store knows that the client is connected, if
// one of them belongs to a shared group. A new cluster would otherwise hand on a message that the
// client has got [MQTT-4.8.2-5]. The caller holds s.mu.
func (c *commonStore) attached(s *session) {
	if !s.durable {
		return
	}
	s.core.Entries(func(e *core.Entry) {
		if e.Share != "" && e.QoS == 2 && shareable(e) {
			s.core.Hold(true, 0)
		}
	})
}

// errTakenOver is the result of load if another node has already taken the session over.
var errTakenOver = errors.New("shoal: another node already has this session of the store")

// load reads a session. Before that, it raises the Fence of the session's Space, so that no
// previous home can change it any more. It returns nil without an error if there is no session. It
// calls progress after each record.
func (j *commonLog) load(ctx context.Context, id string, fence Fence,
	progress func(),
) (*fsm.Session, error) {
	space := sessionSpace(id)
	stale, err := j.store.CommitFenced(ctx, nil, map[string]Fence{space: fence})
	if err != nil {
		return nil, fmt.Errorf("shoal: load session: %w", err)
	}
	if len(stale) > 0 {
		return nil, errTakenOver
	}
	l := keptLoader{entries: make(map[uint64]*core.Entry)}
	read := func(key, value []byte) error {
		progress()
		if err := l.read(key, value); err != nil {
			// otherwise this node could adopt no session any more
			j.log.Error("a record of a session in the store is damaged, and is ignored",
				"client_id", id, "key", strconv.Quote(string(key)), "error", err)
		}
		return nil
	}
	if err := j.store.Scan(ctx, space, nil, read); err != nil {
		return nil, fmt.Errorf("shoal: load session: %w", err)
	}
	if !l.some {
		return nil, nil
	}
	for _, seq := range l.order {
		l.kept.Add(*l.entries[seq])
	}
	return &l.kept, nil
}

// keptLoader reads the records of a session.
type keptLoader struct {
	kept    fsm.Session
	some    bool // the Space has the record "m"
	entries map[uint64]*core.Entry
	order   []uint64
}

func (l *keptLoader) read(key, value []byte) error {
	switch {
	case len(key) == 0:
		return codec.ErrMalformed
	case len(key) == 3 && key[0] == 'r':
		l.kept.SetReceived(binary.BigEndian.Uint16(key[1:]), true)
		return nil
	}
	if bytes.Equal(key, metaKey) {
		l.some, l.kept.Expiry = true, neverExpires // unless the record can be read
	}
	r, err := record.Open(append([]byte(nil), value...)) // the entries refer to the copy
	if err != nil {
		return err
	}
	switch {
	case bytes.Equal(key, metaKey):
		expiry, away := r.Uint32(), int64(r.Uint())
		if r.Err() != nil {
			return r.Err()
		}
		l.kept.Expiry, l.kept.Away = expiry, away
		l.kept.Creator = fsm.ReadLastCreator(r)
		if r.More() { // earlier versions wrote no epoch
			l.kept.Epoch = r.Uint()
		}
	case key[0] == 'p' && len(key) == 9: // "p" keys come before "q" keys
		e := &core.Entry{PacketID: uint16(r.Uint()), State: core.State(r.Byte())}
		if r.Err() == nil {
			l.entries[binary.BigEndian.Uint64(key[1:])] = e
		}
	case key[0] == 'q' && len(key) == 9:
		e := record.ReadEntry(r)
		if r.Err() != nil {
			return r.Err()
		}
		if sent := l.entries[e.Seq]; sent != nil {
			e.PacketID, e.State = sent.PacketID, sent.State
		}
		l.entries[e.Seq] = &e
		l.order = append(l.order, e.Seq)
	case key[0] == 's':
		l.kept.SetSubscription(string(key[1:]), value[1:]) // without the version
	default:
		return fmt.Errorf("%w: key %q", codec.ErrMalformed, key)
	}
	return r.Err()
}
