package raftlog

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/cluster/internal/transport"
	"github.com/shoalmq/shoal/internal/base/codec"
)

const (
	nodeUpTimeout = 2 * time.Second
	nodeUpPause   = 50 * time.Millisecond
	// maxJoinLag is how many entries a node may be behind the leader when it becomes up.
	maxJoinLag = 256
)

var errCatchingUp = errors.New("it has not caught up yet")

// stayUp proposes a NodeUp for this node whenever it is not up.
func (l *Log) stayUp(ctx context.Context) {
	self := l.cfg.Self
	logged := false // it was reported that the cluster does not admit this node
	for {
		m, isUp, last, changed := l.fsm.member(self.Name)
		if l.fsm.stopped.Load() {
			return
		}
		switch {
		case isUp && l.isSelf(m.node) && l.outdated.Load() != self.Incarnation:
			l.joinError.Store(nil)
			select {
			case <-changed:
				continue
			case <-ctx.Done():
				return
			}
		case last >= self.Incarnation:
			// The node was evicted, or its clock went back since it was last here.
			self.Incarnation = nextIncarnation(last, l.Now())
			l.ownIncarnation.Store(self.Incarnation)
			l.cfg.OnNewIncarnation()
		}
		if err := l.fsm.admits(self); err != nil {
			if !logged && !l.isWitness() { // a witness often waits a moment; see whyNotServing
				l.cfg.Logger.Error("this node cannot join its cluster, and does not serve clients",
					"node", self.Name, "error", err)
				logged = true
			}
			select {
			case <-changed:
				continue
			case <-ctx.Done():
				return
			}
		}
		body := binary.AppendUvarint(nil, l.fsm.watch.applied.Load())
		body = format.AppendNode(body, self)
		if !l.knowsTime(ctx) {
			l.cfg.Logger.Debug("not up before the cluster's time is known")
		} else if _, err := l.toLeader(ctx, nodeUpTimeout, opNodeUp, body); err != nil &&
			ctx.Err() == nil {
			l.cfg.Logger.Debug("not up yet", "error", err)
			l.joinError.Store(new(err.Error()))
		}
		select {
		case <-changed:
		case <-l.leaderChanged():
		case <-time.After(nodeUpPause):
		case <-ctx.Done():
			return
		}
	}
}

// isSelf reports whether a node with this name is the present incarnation of this process. An
// earlier run has the same incarnation if it started at the same time of the clock.
func (l *Log) isSelf(n shoal.Node) bool {
	return n.Incarnation == l.ownIncarnation.Load() &&
		n.Attributes[shoal.AttributeRun] == l.cfg.Self.Attributes[shoal.AttributeRun]
}

// NewIncarnation returns an incarnation for a node that starts now: the time in microseconds.
func NewIncarnation(now time.Time) uint64 { return uint64(now.UnixMicro()) }

// nextIncarnation returns an incarnation that is greater than last. While this node replays the
// log, last may belong to a run before the previous one. The previous run may have made its
// incarnation from the same last, so a random part keeps the two apart.
func nextIncarnation(last uint64, now time.Time) uint64 {
	return max(last+1+rand.Uint64N(uint64(time.Second/time.Microsecond)), NewIncarnation(now))
}

func (l *Log) serveNodeUp(ctx context.Context, body []byte) error {
	read := codec.NewReader(body)
	applied := read.Uint()
	n, err := decodeNodeUp(read.Rest()) // nothing is left if the index was malformed
	if err != nil {
		return errRequest
	}
	r := l.term.Load()
	if r == nil {
		return errNotLeader
	}
	if l.addresses.IsDuplicate(n.Name, n.Attributes[AttributePeer]) {
		return transport.ErrNameConflict
	}
	if err := r.checkLevel(n); err != nil {
		return err
	}
	if !l.hasOwnLevel() {
		return errNotReady
	}
	if err := l.fsm.admits(n); err != nil {
		if _, logged := r.refused.LoadOrStore(n.Name, true); !logged {
			l.cfg.Logger.Error("a node is refused", "node", n.Name, "error", err)
		}
		return err
	}
	if applied+maxJoinLag < l.fsm.watch.applied.Load() {
		return errCatchingUp
	}
	if err := r.admit(ctx, n.Name); err != nil {
		return err
	}
	return l.applyHere(encodeNodeUp(n))
}
