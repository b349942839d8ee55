package node

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// In a cold start, the restorer asks the other members to restore a part of the sessions, since a
// fleet may not fit on one node. It works in rounds, so that a node which joins meanwhile gets a
// part of the rest.
//
// A member may have claimed a session and not restored it yet, for example for an earlier restorer.
// So a session that has an owner is always given to that node, which answers when it is complete.

const (
	// restoreRequest has the ClientIDs of sessions that the receiver is to restore. The answer has
	// the number of those that exist. Without ClientIDs, it lets the receiver announce its routes.
	restoreRequest = "restore sessions"
)

var (
	errNotRestorer    = errors.New("shoal: that node does not restore the data of the store")
	errRestoredBeside = errors.New("shoal: another node has started to restore a session")
)

// spreadSessions has the sessions of the store restored, and returns how many exist.
func (j joinAttempt) spreadSessions(ctx context.Context, ids []string) (count int, err error) {
	n := j.n
	s := spread{j: j, restored: make(map[string]int), unable: make(map[string]bool)}
	for some := range slices.Chunk(ids, restoredAtOnce) {
		if err := s.round(ctx, some); err != nil {
			return 0, err
		}
	}
	for node, sessions := range s.restored {
		count += sessions
		if node == n.Name() {
			continue
		}
		if _, err := n.Ask(ctx, node, restoreRequest, nil); err != nil {
			return 0, err
		}
	}
	return count, nil
}

// spread is one run of spreadSessions.
type spread struct {
	j        joinAttempt
	withWill map[string]bool // by ClientID; nil until there is another member
	restored map[string]int  // the number of sessions, by node
	unable   map[string]bool // the nodes that have answered with an error
}

// findWills sets withWill.
func (s *spread) findWills(ctx context.Context) error {
	s.withWill = make(map[string]bool)
	store := s.j.n.SharedWriter().Store()
	return store.Scan(ctx, kv.SpaceClientWills, nil, func(id, _ []byte) error {
		s.withWill[string(id)] = true
		return nil
	})
}

// divide gives each session to the node that has the fewest so far. One with a will stays with the
// restorer, which publishes the will, and needs the time of disconnection for that.
func (s *spread) divide(ids, others []string) (parts map[string][]string) {
	n := s.j.n
	parts = make(map[string][]string)
	nodes := slices.DeleteFunc(others, func(node string) bool { return s.unable[node] })
	nodes = slices.Insert(nodes, 0, n.Name())
	migrates := n.migration.wills.Load() != nil // then the wills are not in the store
	byLoad := func(a, b string) int {
		return s.restored[a] + len(parts[a]) - s.restored[b] - len(parts[b])
	}
	for _, id := range ids {
		node := n.Name()
		if o := n.State().Placement(id); o != nil && n.IsMember(o.Owner) {
			node = o.Owner
		} else if !s.withWill[id] && !migrates && !naming.IsReserved(id) {
			node = slices.MinFunc(nodes, byLoad)
		}
		parts[node] = append(parts[node], id)
	}
	return parts
}

// round restores some sessions. The restorer takes the part of a node that cannot restore it.
func (s *spread) round(ctx context.Context, ids []string) error {
	self := s.j.n.Name()
	others := s.j.n.OtherMembers()
	if len(others) > 0 && s.withWill == nil {
		if err := s.findWills(ctx); err != nil {
			return err
		}
	}
	parts := s.divide(ids, others)
	nodes := slices.Sorted(maps.Keys(parts))
	counts := make([]int, len(nodes))
	failures := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() { counts[i], failures[i] = s.j.restoreOn(ctx, node, parts[node]) })
	}
	wg.Wait()
	for i, node := range nodes {
		count, err := counts[i], failures[i]
		if err != nil && node != self {
			s.unable[node] = true
			count, err = s.j.restorePart(ctx, parts[node])
			node = self
		}
		if err != nil {
			return err
		}
		s.restored[node] += count
	}
	return nil
}

// restoreOn is restorePart on any node.
func (j joinAttempt) restoreOn(ctx context.Context, node string, ids []string) (int, error) {
	if node == j.n.Name() {
		return j.restorePart(ctx, ids)
	}
	var request []byte
	for _, id := range ids {
		request = codec.AppendString(request, id)
	}
	answer, err := j.n.Ask(ctx, node, restoreRequest, request)
	return int(codec.NewReader(answer).Uint()), err
}

// restorePart restores sessions on this node, and returns how many exist.
func (j joinAttempt) restorePart(ctx context.Context, ids []string) (count int, err error) {
	own, err := j.claimSessions(ctx, ids)
	if err != nil {
		return 0, err
	}
	if len(own) < len(ids) {
		return 0, errRestoredBeside // the next attempt asks that node
	}
	return j.restoreClaimed(ctx, own)
}

// serveRestore answers restoreRequest.
func (n *clusterNode) serveRestore(ctx context.Context, from string, request []byte,
) ([]byte, error) {
	var ids []string
	r := codec.NewReader(request)
	for r.More() {
		ids = append(ids, r.String())
	}
	if r.Err() != nil {
		return nil, r.Err()
	}
	// This node may not have applied yet that it is a member, or who the restorer is.
	if _, err := n.Replicator().Propose(ctx, fsm.StoreCommand(fsm.StoreAsk, 0)); err != nil {
		return nil, err
	}
	if n.SharedWriter() == nil || n.State().Store().Restorer != from {
		return nil, errNotRestorer
	}
	j := joinAttempt{n, n.JoinIndex()}
	if len(ids) == 0 {
		return nil, j.announceRoutes()
	}
	// A node that cannot write to the store must claim nothing, or the cluster would wait for it.
	if err := n.probeStore(ctx, ids[0]); err != nil {
		return nil, err
	}
	count, err := j.restorePart(ctx, ids)
	return codec.AppendUint(nil, uint64(count)), err
}

// probeStore makes a commit that changes nothing, since its Fence is the least of all.
func (n *clusterNode) probeStore(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, kv.FailureTimeout)
	defer cancel()
	_, err := n.SharedWriter().Store().CommitFenced(ctx, nil,
		map[string]kv.Fence{sessionkv.Space(id): {}})
	return err
}
