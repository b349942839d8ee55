package node

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/store/lease"
)

// This file has what a node does when the store belongs to another cluster. Package lease has the
// rule, which says whether the node's own cluster ends or takes the store back.
//
// To take it back, the cluster starts a later generation by an entry in its replicated log. From
// that entry on, each node raises the Fences of its commits (lease.Gate), and writes its data again
// as after a loss (persist.Mirror). Clients stay connected.

const (
	// objectionRequest has a lease.Holder. The answer says whether that lacks a write of the node.
	// The age of the cluster follows, which a node that has just started may not
	// know.
	objectionRequest = "object to holder"
	// askTimeout limits that request, and the proposal of a generation.
	askTimeout = 2 * time.Second
)

var errDisplaced = errors.New("another cluster has used the store; this node finds out whether " +
	"its own cluster takes the store back")

// meetHolder is a step of a node whose cluster is displaced.
func (s *storeLease) meetHolder(ctx context.Context) error {
	holder, _ := s.lease.Holder()
	objects := s.gate.Objects(&holder) || s.othersObject(ctx, &holder)
	verdict := s.lease.Verdict(objects)
	needed := s.lease.GenerationNeeded()
	hasMajority := s.n.IsUp() && s.n.Replicator().Serving()
	switch {
	case verdict == lease.Succeed:
		s.endCluster(ctx, "a later cluster has used the store")
	case verdict == lease.GiveWay:
		s.n.Log().Error("this cluster gives way to an older one, which has been working all along; "+
			"what this cluster has acknowledged is lost", "node", s.n.Name())
		s.endCluster(ctx, "another cluster has the store")
	case s.replica != nil && s.withoutMajority >= lease.Duration:
		s.leaveCluster()
	case verdict == lease.Watch || !hasMajority:
		return errDisplaced
	case !objects && s.checkMark() != nil:
		return errBehindLog
	default:
		return errors.Join(errDisplaced, s.takeBack(ctx, needed))
	}
	return nil
}

// othersObject asks the other members whether a holder lacks one of their writes. A member that
// does not answer cannot write anything again, so it does not count.
func (s *storeLease) othersObject(ctx context.Context, holder *lease.Holder) bool {
	if s.withoutMajority > askTimeout*2 {
		return false
	}
	objects := func(_ string, in *codec.Reader) bool {
		objection := in.Bool()
		if in.More() {
			s.lease.RaiseAge(time.Duration(in.Uint()))
		}
		return objection
	}
	return s.askOthers(ctx, objectionRequest, holder.Encode(), objects)
}

// askOthers sends a request to all other members at once, and reports whether accept has returned
// true for an answer within askTimeout. It calls accept for one answer at a time, and not again
// after that.
func (s *storeLease) askOthers(ctx context.Context, name string, request []byte,
	accept func(node string, answer *codec.Reader) bool,
) (accepted bool) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, node := range s.n.OtherMembers() {
		asking.Go(func() {
			answer, err := s.n.Ask(ctx, node, name, request)
			mu.Lock()
			defer mu.Unlock()
			if err == nil && !accepted && accept(node, codec.NewReader(answer)) {
				accepted = true
				cancel()
			}
		})
	}
	asking.Wait()
	return accepted
}

// serveObjection answers objectionRequest.
func (s *storeLease) serveObjection(_ context.Context, _ string, request []byte) ([]byte, error) {
	holder, err := lease.DecodeHolder(request)
	if err != nil {
		return nil, err
	}
	answer := codec.AppendBool(nil, s.gate.Objects(&holder))
	return codec.AppendUint(answer, uint64(s.lease.Age())), nil
}

// takeBack makes this cluster the holder of the store, in at least a given generation.
func (s *storeLease) takeBack(ctx context.Context, generation uint64) error {
	if generation > s.cluster.Generation {
		proposing, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		_, err := s.n.Replicator().Propose(proposing, fsm.StoreCommand(fsm.StoreRaise, generation))
		s.followLog()
		if s.cluster.Generation < generation {
			return errors.Join(errDisplaced, err)
		}
	}
	if err := s.lease.TakeBack(ctx, s.cluster); err != nil {
		return err
	}
	s.n.Log().Warn("another cluster has used the store without the last writes of this one. This "+
		"cluster has taken the store back, and writes its data again",
		"node", s.n.Name(), "generation", s.cluster.Generation)
	syncx.Notify(s.wake)
	return nil
}

// noteFencedOut records that a writer outside this cluster has raised a Fence in the store.
func (s *storeLease) noteFencedOut(generation uint64) {
	s.fencedOut.Store(generation)
	syncx.Notify(s.wake)
}

// endCluster ends this node's part in its cluster. A disposable replica then joins another one.
func (s *storeLease) endCluster(ctx context.Context, cause string) {
	if s.replica != nil {
		s.leaveCluster()
		return
	}
	s.halt(ctx, setting.Sprintf(s.n.Log(), "%s, so the state of this cluster is outdated: stop all "+
		"nodes that say this, empty their {Dir}, and start them again", cause))
}
