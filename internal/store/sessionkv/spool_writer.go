package sessionkv

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// DefaultRoundBytes is the usual value of SpoolConfig.RoundBytes.
const DefaultRoundBytes = 8 << 20

const (
	minRoundBytes = 256 << 10
	// commitBytes is about the most that one Commit writes.
	commitBytes = 4 << 20
	// relieveBytes is how much may wait before the replicated log waits for the disk.
	relieveBytes = 16 << 20
	// pacePeriod is how long, at least, a written entry counts as reroutable; see
	// fsm.State.NextPeriod.
	pacePeriod = 30 * time.Second
	tick       = time.Second
)

// SpoolConfig is the configuration of a Spool.
type SpoolConfig struct {
	State *fsm.State
	Store kv.Storage
	// RoundBytes is the cost of new unsent entries at which they are written.
	RoundBytes int64
	// Serving reports whether this node follows the replicated log in real time.
	Serving func() bool
	Now     func() int64
	// Damaged is called when entries that the State needs cannot be read.
	Damaged func(error)
	Logger  *slog.Logger
}

// Spool moves the backlogs of a replicated state to Runs, and deletes them there when no snapshot
// needs them. It implements fsm.Spool.
type Spool struct {
	cfg  SpoolConfig
	ctx  context.Context //nolint:containedctx // fsm.Spool has no contexts
	runs *Runs
	wake chan struct{}
	// turn has an element while somebody writes. It guards retryAt, before which no round starts.
	turn       chan struct{}
	retryAt    time.Time
	failing    bool
	roundBytes atomic.Int64 // see SetRoom
	short      atomic.Bool
	expanded   atomic.Bool // Relieve was called, as for a snapshot of another node

	mu sync.Mutex
	// taken is for the snapshot that is being written, and sweep for the last one that is stored.
	taken, sweep *Sweep
	// released is the sum of fsm.State.SpooledBytes at the last snapshot that was taken, and
	// reclaimed that at the last one that is stored; -1 before the first.
	released, reclaimed int64
	readers             int // of snapshots, for which no Sweep must run
	start               startCost
}

// NewSpool returns a Spool, and makes it the Spool of cfg.State. It works until ctx ends.
func NewSpool(ctx context.Context, cfg SpoolConfig) (*Spool, error) {
	runs, lastRun, err := openRuns(ctx, cfg.Store)
	if err != nil {
		return nil, err
	}
	w := &Spool{
		cfg: cfg, ctx: ctx, runs: runs, wake: make(chan struct{}, 1), turn: make(chan struct{}, 1),
		reclaimed: -1,
	}
	w.roundBytes.Store(cfg.RoundBytes)
	cfg.State.UseSpool(w, lastRun)
	return w, nil
}

// SetRoom tells how much the smallest disk of the cluster has left. With little space, entries are
// written and deleted in smaller portions: those that wait do not count against the limit yet, and
// take space in each snapshot.
func (w *Spool) SetRoom(bytes int64) {
	w.roundBytes.Store(min(w.cfg.RoundBytes, max(minRoundBytes, bytes/32)))
	w.short.Store(bytes < DefaultRoundBytes)
}

// Read implements fsm.Spool.
func (w *Spool) Read(run fsm.Run, within fsm.Range, fn func(session.Entry) bool) (uint64, error) {
	before, err := w.runs.Read(w.ctx, run, within, fn)
	if err != nil && w.ctx.Err() == nil && w.cfg.State.Refers(run) {
		w.cfg.Damaged(err)
	}
	return before, err
}

// Now implements fsm.Spool. A node that replays the log does not know when messages have arrived.
func (w *Spool) Now() int64 {
	if !w.cfg.Serving() {
		return 0
	}
	return w.cfg.Now()
}

// Relieve implements fsm.Spool.
func (w *Spool) Relieve() {
	w.expanded.Store(true)
	w.Applied()
}

// Applied is called after each command. It blocks if the disk is far behind, which limits the
// memory of the entries that wait.
func (w *Spool) Applied() {
	switch waiting := w.cfg.State.WaitingBytes(); {
	case waiting < w.roundBytes.Load():
	case waiting < relieveBytes:
		syncx.Notify(w.wake)
	default:
		w.inTurn(w.round)
	}
}

func (w *Spool) inTurn(fn func()) {
	select {
	case w.turn <- struct{}{}:
		defer func() { <-w.turn }()
		fn()
	case <-w.ctx.Done():
	}
}

// Run writes and deletes until the context of NewSpool ends.
func (w *Spool) Run() {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for served := time.Duration(0); ; {
		select {
		case <-w.wake:
		case <-ticker.C:
			// Time without a lease does not count: no message is accepted in it.
			if w.cfg.Serving() {
				served += tick
				w.passTime(served)
			}
		case <-w.ctx.Done():
			return
		}
		w.inTurn(w.round)
		w.inTurn(w.sweepSome)
	}
}

// passTime is called for each tick in which the node has served.
func (w *Spool) passTime(served time.Duration) {
	// Any entry of the snapshot from which the node has started may be reroutable.
	if served == tick {
		needed, _ := w.cfg.State.SpooledBytes()
		w.countWritten(needed)
	}
	if served%pacePeriod == 0 {
		w.cfg.State.NextPeriod()
		w.mu.Lock()
		defer w.mu.Unlock()
		w.start.nextPeriod()
	}
}

func (w *Spool) countWritten(bytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.start.reroutable[0] += bytes
}

// round writes the entries that wait, if there are enough. The caller has the turn.
func (w *Spool) round() {
	state := w.cfg.State
	if state.WaitingBytes() < w.roundBytes.Load() || time.Now().Before(w.retryAt) {
		return
	}
	var list []fsm.Stretch
	var err error
	size := 0
	counted := make(map[*session.Message]struct{})
	flush := func() {
		if err == nil && len(list) > 0 {
			err = w.runs.Write(w.ctx, list)
			w.report(err)
			w.countWritten(int64(size))
		}
		state.Spooled(list, err == nil)
		list = nil
		size = 0
		clear(counted)
	}
	for id, seen := range state.TakeWaiting() {
		st, ok := state.NextStretch(id, seen, commitBytes)
		if !ok {
			continue
		}
		list = append(list, st)
		for _, e := range st.Entries {
			if _, again := counted[e.Msg]; again && len(e.Msg.Payload) >= ShareFrom {
				size -= len(e.Msg.Payload)
			}
			size += e.Msg.Cost()
			counted[e.Msg] = struct{}{}
		}
		if size >= commitBytes {
			flush()
		}
	}
	flush()
	syncx.Notify(w.wake) // a long queue takes several rounds
}

// report logs the first of a series of failed writes. The caller has the turn.
func (w *Spool) report(err error) {
	if err != nil {
		w.retryAt = time.Now().Add(tick)
		if !w.failing && w.ctx.Err() == nil {
			w.cfg.Logger.Warn("cannot write backlogs to the disk; they stay in memory", "error", err)
		}
	}
	w.failing = err != nil
}

// sweepSome continues the Sweep for the last snapshot. The caller has the turn.
func (w *Spool) sweepSome() {
	w.mu.Lock()
	s, waits := w.sweep, w.readers > 0
	w.mu.Unlock()
	if s == nil || waits || time.Now().Before(w.retryAt) {
		return
	}
	next := *s
	done, err := w.runs.sweepSome(w.ctx, &next)
	w.report(err)
	if err != nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	*s = next
	if done && w.sweep == s {
		w.sweep = nil
	}
	syncx.Notify(w.wake)
}

// BeforeSnapshot is called before fsm.State.Snapshot.
func (w *Spool) BeforeSnapshot() {
	_, released := w.cfg.State.SpooledBytes()
	w.mu.Lock()
	unchanged := released == w.reclaimed
	w.mu.Unlock()
	var s *Sweep
	if !unchanged {
		s = new(Sweep)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.taken = s
	w.released = released
	w.start.taken = w.start.old
}

// SnapshotStored is called when the last snapshot is on the disk, and replaces the earlier ones.
func (w *Spool) SnapshotStored() {
	needed := w.cfg.State.TakeNeeded()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.start.old -= w.start.taken
	w.start.taken = 0
	if w.taken != nil {
		w.taken.Needed = needed
		w.sweep = w.taken
		w.taken = nil
		w.reclaimed = w.released
		syncx.Notify(w.wake)
	}
}

// WantsSnapshot reports whether a snapshot would give much space back, or shorten the next start.
func (w *Spool) WantsSnapshot() bool {
	needed, released := w.cfg.State.SpooledBytes()
	w.mu.Lock()
	defer w.mu.Unlock()
	unneeded := released - max(0, w.reclaimed)
	return unneeded >= max(DefaultRoundBytes, needed/4) || w.start.isMostlyOld() ||
		w.short.Load() && unneeded >= max(minRoundBytes, needed/32) ||
		w.expanded.Load() && w.reclaimed < 0 && needed >= DefaultRoundBytes
}

// BeforeRestore is called before fsm.State.Restore. A snapshot that has all its entries makes the
// present runs useless.
func (w *Spool) BeforeRestore(snapshot *bufio.Reader) {
	if fsm.NamesRuns(snapshot) {
		return
	}
	w.inTurn(func() {
		w.cfg.State.Reset(0, 0)
		w.report(w.runs.Clear(w.ctx)) // otherwise the next Sweep deletes them
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.taken = nil
	w.reclaimed = -1
}

// ExpandSnapshot is fsm.ExpandSnapshot. write is nil if the snapshot names no runs, and otherwise
// must be called. It fails if a later snapshot has let records be deleted already.
func (w *Spool) ExpandSnapshot(snapshot *bufio.Reader,
) (growth int64, write func(io.Writer) error) {
	if !fsm.NamesRuns(snapshot) {
		return 0, nil
	}
	w.addReader(1)
	read := func(run fsm.Run, fn func(session.Entry) bool) error {
		_, err := w.Read(run, run.Range, fn)
		return errors.Join(err, w.ctx.Err())
	}
	growth, expand := fsm.ExpandSnapshot(snapshot, read)
	return growth, func(to io.Writer) error {
		defer w.addReader(-1)
		return expand(to)
	}
}

func (w *Spool) addReader(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.readers += n
}
