package fsm

import (
	"slices"

	"github.com/shoalmq/shoal/internal/codec"
)

// If the nodes share a store, it also has the wills that are not over. So they are published when
// all nodes have stopped, and the replicated log is lost.

// hasWillsOf reports whether two Owners have the same wills. Either may be nil.
func (o *Placement) hasWillsOf(other *Placement) bool {
	a, b := o.wills(), other.wills()
	return slices.EqualFunc(a, b, func(a, b DueWill) bool {
		return a.Epoch == b.Epoch && a.FailedOver == b.FailedOver && HasBegun(a.Will) == HasBegun(b.Will)
	})
}

// wills returns the wills that are not over, without the nodes that publish them. Adopted is set
// for those that are due.
func (o *Placement) wills() (list []DueWill) {
	if o == nil {
		return nil
	}
	for _, d := range o.Due {
		list = append(list, DueWill{Epoch: d.Epoch, Will: d.Will, FailedOver: !d.Waits})
	}
	if o.Will != nil && !o.isConnecting() {
		list = append(list, DueWill{Epoch: o.Epoch, Will: o.Will})
	}
	return list
}

// tellWills tells the node whose Wills the present command has changed.
func (s *State) tellWills(index uint64) {
	s.mu.Lock()
	changed := s.rewilled
	s.rewilled = nil
	s.mu.Unlock()
	for _, id := range changed {
		s.node.WillsChanged(index, id)
	}
}

// Wills returns the wills of a client that are not over, for WillsCommand; nil if there are none.
func (s *State) Wills(clientID string) []byte {
	list := s.Placement(clientID).wills()
	if len(list) == 0 {
		return nil
	}
	b := codec.AppendString(nil, clientID)
	for _, w := range list {
		b = codec.AppendBytes(codec.AppendBool(codec.AppendUint(b, w.Epoch), w.FailedOver), w.Will)
	}
	return b
}

// ClientsWithWills returns the ClientIDs for which Wills returns something.
func (s *State) ClientsWithWills() (ids []string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for id, o := range s.owners {
		if o.Will != nil || len(o.Due) > 0 {
			ids = append(ids, id)
		}
	}
	return ids
}

// WillsCommand returns the command of a Restorer that has found the Wills of a client in the store.
// The sessions in the store must be restored before.
func WillsCommand(wills []byte) []byte { return append(command(kindWills), wills...) }

// applyWills makes the proposing node publish wills. Those of a client whose session still exists
// have their delay [MQTT-3.1.2-8]. It does nothing if an earlier Restorer has restored them.
func (s *State) applyWills(node string, r *codec.Reader) any {
	id := r.String()
	now := new(Placement)
	s.mu.Lock()
	defer s.mu.Unlock()
	if o := s.owners[id]; o != nil {
		*now = *o
	}
	if now.Will != nil || len(now.Due) > 0 {
		return nil
	}
	for r.More() {
		epoch, due, will := r.Uint(), r.Bool(), readWill(r)
		if due || now.Owner == "" {
			now.Due = append(now.Due, DueWill{Epoch: epoch, Node: node, Will: will, FailedOver: true})
		} else {
			now.Will, now.Successor = will, node
		}
	}
	if r.Err() != nil {
		return r.Err()
	}
	s.replaceOwner(id, now)
	return nil
}
