package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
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

// errTakenOver is the result of load if another node has already taken the session over.
var errTakenOver = errors.New("shoal: another node already has this session of the store")

// loadStored reads a session. Before that, it raises the Fence of the session's Space, so that no
// previous home can change it any more. It returns nil without an error if there is no session. It
// calls progress after each record.
func (n *clusterNode) loadStored(ctx context.Context, id string, fence Fence,
	progress func(),
) (*fsm.Session, error) {
	space := sessionSpace(id)
	stale, err := n.commonLog.store.CommitFenced(ctx, nil, map[string]Fence{space: fence})
	if err != nil {
		return nil, fmt.Errorf("shoal: load session: %w", err)
	}
	if len(stale) > 0 {
		return nil, errTakenOver
	}
	l := newKeptLoader()
	read := func(key, value []byte) error {
		progress()
		if err := l.read(key, value); err != nil {
			// otherwise this node could adopt no session any more
			n.log.Error("a record of a session in the store is damaged, and is ignored",
				"client_id", id, "key", strconv.Quote(string(key)), "error", err)
		}
		return nil
	}
	if err := n.commonLog.store.Scan(ctx, space, nil, read); err != nil {
		return nil, fmt.Errorf("shoal: load session: %w", err)
	}
	if !l.some {
		return nil, nil
	}

	return &l.kept, nil
}

// keptLoader reads the records of a session.
type keptLoader struct {
	kept    fsm.Session
	some    bool // the Space has the record "m"
	records queueReader
}

func newKeptLoader() *keptLoader {
	l := new(keptLoader)
	l.records = queueReader{
		entry:    l.kept.Add,
		received: func(packetID uint16) { l.kept.SetReceived(packetID, true) },
		other:    l.readOther,
	}
	return l
}

func (l *keptLoader) read(key, value []byte) error {
	if bytes.Equal(key, metaKey) {
		l.some, l.kept.Expiry = true, neverExpires // unless the record can be read
	}
	return l.records.read(key, value)
}

func (l *keptLoader) readOther(key, value []byte, r *codec.Reader) error {
	switch {
	case bytes.Equal(key, metaKey):
		expiry, away := r.Uint32(), int64(r.Uint())
		if r.Err() != nil {
			return r.Err()
		}
		l.kept.Expiry, l.kept.Away = expiry, away
		l.kept.Creator = fsm.ReadLastCreator(r)
		if r.More() { // the first format has no epoch
			l.kept.Epoch = r.Uint()
		}
	case key[0] == 's':
		l.kept.SetSubscription(string(key[1:]), value[1:]) // without the version
	default:
		return errUnknownKey(key)
	}
	return nil
}
