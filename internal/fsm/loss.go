package fsm

import (
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/codec"
)

// Failure records that a node was lost. A node may be lost several times. A message that was sent to
// the node and not accepted belongs to the first loss after it was sent, even if its sender learns
// of later losses before it handles the message.
type Failure struct {
	Successors []string // the nodes that inherited its sessions, in order
	Index      uint64   // the step in which the node was lost
	Back       uint64   // the step in which the node came back, 0 if it has not
}

func appendLoss(b []byte, node string, l *Failure) []byte {
	b = codec.AppendUint(codec.AppendString(b, node), l.Index)
	b = codec.AppendUint(b, uint64(len(l.Successors)))
	for _, name := range l.Successors {
		b = codec.AppendString(b, name)
	}
	return codec.AppendUint(b, l.Back)
}

func readLoss(r *codec.Reader) (node string, l Failure) {
	node, l.Index = r.String(), r.Uint()
	for range r.Count() {
		l.Successors = append(l.Successors, r.String())
	}
	l.Back = r.Uint()
	return node, l
}

func sortedNames[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// noteLoss records that a node was lost. The caller holds s.mu.
func (s *State) noteLoss(node string, l Failure) {
	if s.isMember(node) { // the node has already restarted
		l.Back = l.Index
	}
	recent := s.losses[node]
	recent = recent[max(0, len(recent)+1-MaxFailures):]
	s.losses[node] = append(slices.Clone(recent), l)
	s.forgetOldLosses()
}

// LostNodesKept is the number of nodes that have not come back whose losses are remembered. There
// must be a limit, since replaced nodes may get new names each time. It is far greater than the
// number of nodes that can be lost while a message is on its way to one of them.
const LostNodesKept = 256

// forgetOldLosses removes the losses of the nodes that were lost longest ago, if there are more
// than LostNodesKept. The caller holds s.mu.
func (s *State) forgetOldLosses() {
	for {
		oldest, lost := "", 0
		for name := range s.losses {
			if s.isMember(name) {
				continue
			}
			if lost++; oldest == "" || s.lastLoss(name) < s.lastLoss(oldest) {
				oldest = name
			}
		}
		if lost <= LostNodesKept {
			return
		}
		delete(s.losses, oldest)
	}
}

// lastLoss returns the step in which a node was lost the last time, 0 for never. The caller holds
// s.mu.
func (s *State) lastLoss(node string) uint64 {
	if losses := s.losses[node]; len(losses) > 0 {
		return losses[len(losses)-1].Index
	}
	return 0
}

// affects reports whether the node was lost when a message was routed to it, or after that. routed
// is the last step that the sender had begun before it chose the node.
func (l *Failure) affects(routed uint64) bool { return l.Back == 0 || routed < l.Back }

// lossOf returns the loss because of which a message did not reach a node. See Loss.affects for
// routed. The caller holds s.mu.
func (s *State) lossOf(node string, routed uint64) (Failure, bool) {
	losses := s.losses[node]
	for _, l := range losses {
		if l.affects(routed) {
			return l, true
		}
	}
	if len(losses) == 0 {
		return Failure{}, false
	}
	return losses[len(losses)-1], true // the message was sent just when the node restarted
}

// lossAfter returns the first loss of a node after a step. The caller holds s.mu.
func (s *State) lossAfter(node string, step uint64) (Failure, bool) {
	for _, l := range s.losses[node] {
		if l.Index > step {
			return l, true
		}
	}
	return Failure{}, false
}

// HasFailedSince reports whether a message can no longer reach the run of a node to which it was
// routed. See Loss.affects for routed.
func (s *State) HasFailedSince(node string, routed uint64) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.ContainsFunc(s.losses[node], func(l Failure) bool { return l.affects(routed) })
}

// SuccessorsOf returns the nodes that now have the sessions of a lost node, for a message that did not
// reach it. See Loss.affects for routed. If an heir was lost too, SuccessorsOf returns the heirs of that
// node instead. The nodes are sorted, and step is that of the loss. If some sessions have no heir
// that is a member, SuccessorsOf returns no nodes.
func (s *State) SuccessorsOf(lost string, routed uint64) (nodes []string, step uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	l, known := s.lossOf(lost, routed)
	if !known || !s.findHeirs(l, &nodes) {
		return nil, 0
	}
	slices.Sort(nodes)
	return slices.Compact(nodes), l.Index
}

// findHeirs appends the heirs of a loss to nodes, and returns false if one is not a member. The
// recursion ends, since the steps grow along a chain of heirs. The caller holds s.mu.
func (s *State) findHeirs(l Failure, nodes *[]string) bool {
	for _, name := range l.Successors {
		next, lostToo := s.lossAfter(name, l.Index)
		switch {
		case lostToo:
			if !s.findHeirs(next, nodes) {
				return false
			}
		case !s.isMember(name):
			return false
		default:
			*nodes = append(*nodes, name)
		}
	}
	return true
}

// HasFailures reports whether any node was ever lost, or has left.
func (s *State) HasFailures() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.losses) > 0
}

// FailedNodes returns the nodes that were lost and have not come back, as far as they are remembered.
func (s *State) FailedNodes() (names []string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for name := range s.losses {
		if !s.isMember(name) {
			names = append(names, name)
		}
	}
	return names
}

// IsForgotten reports whether a node is not a member, and the State has nothing about it, because
// it was lost long ago.
func (s *State) IsForgotten(node string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	_, known := s.losses[node]
	return !known && !s.isMember(node) && len(s.routes[node]) == 0 && node != s.store.Restorer
}
