package raftlog

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/wal"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Spooler is an optional interface of a state machine that keeps a part of its state on the node's
// disk. Its snapshots may then refer to that part, and so stay small. The broker implements it.
type Spooler interface {
	// UseSpool is called before Apply and Restore, on a node with a Dir, and perhaps again with
	// another store. damaged reports that the store lacks something. An error means the same.
	UseSpool(store shoal.Storage, damaged func(error)) error
	// ExpandSnapshot returns a function that copies a snapshot with all that it refers to, and
	// by how many bytes the copy is longer. The function must be called. It is nil, and nothing of
	// the snapshot is consumed, if the snapshot is complete as it is.
	ExpandSnapshot(snapshot *bufio.Reader) (growth int64, write func(io.Writer) error)
	// SnapshotStored reports that the last snapshot is on the disk. What only earlier ones refer to
	// may be deleted.
	SnapshotStored()
	// WantsSnapshot reports whether a snapshot would give much space back, or shorten a start.
	WantsSnapshot() bool
	// SpooledBytes returns the size of what the next snapshot would refer to.
	SpooledBytes() int64
}

// verifiedAtStart is how much of what a snapshot refers to is read before the node starts. The rest
// is read verifyDelay later, so that the time to start does not grow with the backlog.
const (
	verifiedAtStart = 32 << 20
	verifyDelay     = time.Minute
)

// openStores opens the stores, and gives the state machine its spool. If that lacks what the
// snapshot refers to, it opens them again, which moves the damaged data aside.
func (l *Log) openStores(cfg wal.Config) (err error) {
	l.stores, err = wal.Open(cfg)
	if err != nil {
		return err
	}
	spooler, ok := l.cfg.SM.(Spooler)
	backlog := l.stores.Backlog
	if !ok || backlog == nil {
		return nil
	}
	l.fsm.spooler = spooler
	err = spooler.UseSpool(backlog, backlog.MarkDamaged)
	if err == nil {
		err = l.verifySpool(l.ctx, verifiedAtStart)
	}
	l.unverified = errors.Is(err, errVerifiedEnough)
	if err == nil || l.unverified {
		return nil
	}
	backlog.MarkDamaged(err)
	if err := l.stores.Close(); err != nil {
		return err
	}
	l.stores, err = wal.Open(cfg)
	if err != nil {
		return err
	}
	backlog = l.stores.Backlog
	err = spooler.UseSpool(backlog, backlog.MarkDamaged)
	if err != nil {
		return errors.Join(err, l.stores.Close())
	}
	return nil
}

var errVerifiedEnough = errors.New("raftlog: enough of the backlog is verified")

// limitedSink discards up to room bytes.
type limitedSink struct {
	done <-chan struct{}
	room int64
}

func (s *limitedSink) Write(b []byte) (int, error) {
	select {
	case <-s.done:
		s.room = 0
	default:
	}
	s.room -= int64(len(b))
	if s.room < 0 {
		return 0, errVerifiedEnough
	}
	return len(b), nil
}

// verifySpool reads up to limit bytes of what the newest snapshot refers to. More than
// verifiedAtStart would slow down the start, so it waits first.
func (l *Log) verifySpool(ctx context.Context, limit int64) error {
	if limit > verifiedAtStart && !syncx.Sleep(ctx, verifyDelay) {
		return ctx.Err()
	}
	list, err := l.stores.Snapshots.List()
	if err != nil || len(list) == 0 {
		return nil // raft reports it
	}
	_, data, err := l.stores.Snapshots.Open(list[0].ID)
	if err != nil {
		return nil // as above
	}
	defer data.Close()
	if _, _, write := l.fsm.expand(data); write != nil {
		return write(&limitedSink{ctx.Done(), limit})
	}
	return nil
}

// expand is Spooler.ExpandSnapshot for a snapshot with its head. If write is nil, same has the
// bytes of data.
func (f *fsm) expand(data io.Reader) (same io.Reader, growth int64, write func(io.Writer) error) {
	if f.spooler == nil {
		return data, 0, nil
	}
	r := bufio.NewReaderSize(data, 64<<10)
	var head bytes.Buffer
	var rest func(io.Writer) error
	if h, err := readHead(&teeReader{r, &head}); err == nil && h.level <= f.levels.Newest {
		growth, rest = f.spooler.ExpandSnapshot(r)
	}
	if rest == nil {
		return io.MultiReader(&head, r), 0, nil
	}
	return nil, growth, func(w io.Writer) error {
		return rest(&prefixWriter{w, head.Bytes()})
	}
}

// teeReader copies what is read from r.
type teeReader struct {
	r  *bufio.Reader
	to *bytes.Buffer
}

func (t *teeReader) Read(b []byte) (int, error) { return io.TeeReader(t.r, t.to).Read(b) }

func (t *teeReader) ReadByte() (byte, error) {
	b, err := t.r.ReadByte()
	if err == nil {
		t.to.WriteByte(b)
	}
	return b, err
}

// prefixWriter writes prefix before anything else.
type prefixWriter struct {
	w      io.Writer
	prefix []byte
}

func (p *prefixWriter) Write(b []byte) (int, error) {
	if prefix := p.prefix; prefix != nil {
		p.prefix = nil
		if _, err := p.w.Write(prefix); err != nil {
			return 0, err
		}
	}
	return p.w.Write(b)
}

// sendExpanded calls send with a snapshot in the form that another node can restore, and with how
// much longer that is.
func (f *fsm) sendExpanded(data io.Reader, send func(data io.Reader, growth int64) error) error {
	same, growth, write := f.expand(data)
	if write == nil {
		return send(same, 0)
	}
	r, w := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		w.CloseWithError(write(w))
	}()
	err := send(r, growth)
	_ = r.Close() // always nil
	<-written
	return err
}
