package sessionkv

import (
	"bytes"
	"context"
	"errors"
	"math"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Loader reads the records of one session in a shared store.
type Loader struct {
	Session fsm.Session
	Found   bool // the Space has the record "m"

	records QueueReader
	// These describe the entries that stay in the store.
	backlog    fsm.Backlog
	paged      *session.Paged
	reroutable []reroutableEntry
}

// NewLoader returns a Loader that has read nothing.
func NewLoader() *Loader {
	l := new(Loader)
	l.records = QueueReader{
		Entry:    l.addEntry,
		Received: func(packetID uint16) { l.Session.SetReceived(packetID, true) },
		Other:    l.readOther,
	}
	return l
}

var errSkip = errors.New("the next records are left out")

// Load reads a session from a store. It leaves the backlog there, unless readsWhole is true for
// its size. It calls each after every record, with an error if that is damaged. For reroutableAt,
// see fsm.Backlog.ReroutableAfter.
func Load(ctx context.Context, store kv.Storage, in *fsm.FailoverSession,
	readsWhole func(session.Size) bool, reroutableAt int64, each func(key []byte, damage error),
) (*Loader, error) {
	l := NewLoader()
	var from []byte
	read := func(key, value []byte) error {
		if p := l.paged; p != nil {
			old := p.Through
			if in.MayGetCopies(p) {
				old = min(old, l.backlog.ReroutableAfter(reroutableAt))
			}
			from = Skip(key, p.From, old)
			if from != nil {
				return errSkip
			}
			if Skip(key, p.From, p.Through) != nil {
				each(key, l.addReroutable(value))
				return nil
			}
		}
		each(key, l.Read(key, value))
		if bytes.Equal(key, backlogKey) && l.paged != nil && readsWhole(l.paged.Size) {
			l.paged = nil
		}
		return nil
	}
	err := errSkip
	for errors.Is(err, errSkip) {
		err = store.Scan(ctx, Space(in.ClientID), from, read)
	}
	return l, err
}

// Read reads one record. Records must come in the order of their keys.
func (l *Loader) Read(key, value []byte) error {
	if bytes.Equal(key, metaKey) {
		l.Found = true
		l.Session.Expiry = math.MaxUint32 // it never expires, unless the record can be read
	}
	return l.records.Read(key, value)
}

func (l *Loader) readOther(key, value []byte, r *codec.Reader) error {
	switch {
	case bytes.Equal(key, metaKey):
		m, hasTimes := ReadMeta(r)
		if !hasTimes {
			return r.Err()
		}
		l.Session.Expiry, l.Session.DisconnectedAt = m.Expiry, m.DisconnectedAt
		l.Session.SetCreator(m.Creator)
		if r.More() { // the first format has no epoch
			l.Session.Epoch = r.Uint()
		}
	case bytes.Equal(key, backlogKey):
		l.readBacklog(r)
	case bytes.Equal(key, SummaryKey), bytes.Equal(key, PositionKey):
		// These are from a single broker, whose sessions are read whole.
	case key[0] == SubscriptionPrefix:
		l.Session.SetSubscription(string(key[1:]), value[1:]) // without the version
	default:
		return ErrUnknownKey(key)
	}
	return nil
}

// readBacklog reads the backlog record. If it is damaged, the whole queue is read.
func (l *Loader) readBacklog(r *codec.Reader) {
	backlog := fsm.Backlog{
		LastPaged: r.Uint(), InDoubt: r.Uint(), Newer: r.Uint(), Older: r.Uint(),
		Since: int64(r.Uint()),
	}
	var paged *session.Paged
	if r.Bool() {
		read := record.ReadPaged(r)
		paged = &read
	}
	if r.More() {
		backlog.GroupInDoubt = r.Uint()
	}
	if r.Err() == nil {
		l.backlog, l.paged = backlog, paged
		l.Session.Top = max(backlog.LastPaged, backlog.InDoubt)
	}
}

// addEntry adds an entry that was read, with what the backlog record says about it.
func (l *Loader) addEntry(e session.Entry) {
	inDoubt := l.backlog.InDoubt
	if e.IsLockable() {
		inDoubt = l.backlog.GroupInDoubt
	} else if e.Seq <= l.backlog.LastPaged {
		ForgetExchange(&e)
	}
	e.PossiblyDelivered = e.PossiblyDelivered || e.State == session.Queued && e.Seq <= inDoubt
	l.Session.Add(e)
}

// ForgetExchange removes from an entry that has left memory what its deduplication record has told
// all nodes. That may have been in an earlier cluster, whose logical times mean nothing here.
func ForgetExchange(e *session.Entry) {
	e.Fresh = false
	e.Msg.Origin = nil
}

// reroutableEntry is what a successor must know of an entry to recognise its message.
type reroutableEntry struct {
	id  session.ID
	seq uint64
	*reroutableKind
}

// reroutableKind is the part that consecutive entries usually have in common.
type reroutableKind struct {
	publisher, share string
	retain           bool
}

func (l *Loader) addReroutable(value []byte) error {
	e, _, err := ReadEntry(value)
	if err != nil {
		return err
	}
	kind := &reroutableKind{e.Msg.Publisher, e.Share, e.Retain}
	if n := len(l.reroutable); n > 0 && *l.reroutable[n-1].reroutableKind == *kind {
		kind = l.reroutable[n-1].reroutableKind
	}
	l.reroutable = append(l.reroutable, reroutableEntry{e.Msg.ID, e.Seq, kind})
	return nil
}

// GiveBacklog tells a session that is being restored about the entries that stay in the store.
func (l *Loader) GiveBacklog(in *fsm.FailoverSession) {
	in.Paged, in.Backlog = l.paged, l.backlog
	reroutable := l.reroutable
	in.Reroutable = func(yield func(*session.Entry) bool) {
		e := session.Entry{Msg: new(session.Message)}
		for _, r := range reroutable {
			e.Msg.ID, e.Msg.Publisher = r.id, r.publisher
			e.Seq = r.seq
			e.Share = r.share
			e.Retain = r.retain
			if !yield(&e) {
				return
			}
		}
	}
}
