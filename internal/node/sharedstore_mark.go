package node

import (
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// While nodes run, a store that goes back has had an accident, and they write their data again. But
// if it has gone back while all nodes were stopped, an operator may have restored it on purpose.
// The mirror writer would then delete what the log no longer has, which is what the operator wants
// back.
//
// So named nodes keep a mark in the store and in the replicated log (see package lease). A node
// that starts does not use a store whose mark is behind. It waits until a running node has written
// its data again, or until the operator has decided. Disposable replicas have no log that outlasts
// them.

const (
	// markInterval is the time between two marks. The log gets a mark only when the next one is
	// due. So a store that loses its last seconds in a power cut of all machines does not count as
	// behind.
	markInterval = 5 * time.Second
)

var errBehindLog = errors.New("the store is older than the replicated log of this node")

func (s *storeLease) hasMarks() bool {
	return s.replica == nil && s.n.IsUp()
}

// checkMark returns errBehindLog if this node has not used the store yet, and must not do so now.
func (s *storeLease) checkMark() error {
	if s.hasUsedStore || s.lease.Mark() >= s.n.State().Store().Mark {
		return nil
	}
	if !s.lease.MayOverwrite() {
		return errBehindLog
	}
	if s.startedBehindAt.Swap(new(time.Now())) == nil {
		s.n.Log().Error("THE STORE HAS LOST DATA: it is empty, or older than the replicated log. This "+
			"node writes what the log has, and deletes the rest. The sessions that the store lacks "+
			"are lost, unless a node that is still running has them", "node", s.n.Name())
	}
	return nil
}

// hasStartedBehind reports whether this node has lately started on a store that was behind its log.
func (s *storeLease) hasStartedBehind() bool {
	at := s.startedBehindAt.Load()
	return at != nil && time.Since(*at) < lossWarningTime
}

// keepMark follows a renewal. The mirror writer writes a mark regularly, and any node writes one if
// the store has lost it.
func (s *storeLease) keepMark(ctx context.Context) {
	if !s.hasMarks() {
		return
	}
	store := s.n.State().Store()
	isDue := store.MirrorWriter == s.n.Name() && time.Since(s.markedAt) >= markInterval
	if !isDue && s.lease.Mark() >= store.Mark {
		return
	}
	if isDue && s.mark > store.Mark && s.lease.Mark() >= s.mark {
		s.n.Replicator().ProposeAsync(fsm.StoreCommand(fsm.StoreMark, s.mark), func(any, error) {})
	}
	if mark, err := s.writeMark(ctx); err == nil {
		s.mark = mark
		s.markedAt = time.Now()
	}
}

// writeMark writes the next mark. Those of a later generation are greater.
func (s *storeLease) writeMark(ctx context.Context) (uint64, error) {
	return s.lease.WriteMark(ctx, max(s.n.State().Store().Mark, fsm.FirstEpochOf(s.n.Generation())))
}

// markStop gives the store and the log a last mark, so that each earlier copy of the store is
// behind. If that fails, the mark from a few seconds before remains.
func (s *storeLease) markStop(ctx context.Context) {
	if !s.hasMarks() || !s.n.Replicator().Serving() || !s.n.Mirror().CanWrite(kv.SpaceCluster) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if mark, err := s.writeMark(ctx); err == nil {
		_, _ = s.n.Replicator().Propose(ctx, fsm.StoreCommand(fsm.StoreMark, mark))
	}
}
