package fsm

import (
	"math"
	"slices"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/session"
)

// A claim contains the client's will, so that another node can publish the will if the client's
// node is lost. For each will, one node at a time is responsible, until all nodes know that the
// will was published.

// flagBegun is set in the flags of an encoded will when a node has begun to publish it.
const flagBegun = 1 << 7

// WillDoneCommand returns the command for a will that was published or has become void. epoch is
// that of its connection.
func WillDoneCommand(clientID string, epoch uint64) []byte {
	return codec.AppendUint(codec.AppendString(command(kindWillDone), clientID), epoch)
}

// WillStart is the result of BeginWillCommand.
type WillStart byte

// The results of BeginWillCommand.
const (
	// WillElsewhere means that the node must not publish the will: another node does, or the will
	// was published or has become void.
	WillElsewhere WillStart = iota
	// WillFirst means that nobody has received the will.
	WillFirst
	// WillRepeated means that recipients may have received the will.
	WillRepeated
)

func (w WillStart) String() string {
	return [...]string{"elsewhere", "first", "repeated"}[w]
}

// BeginWillCommand returns the command that a node proposes before it publishes a will. If the node
// is lost afterwards, its heir knows that some recipients may have received the will.
func BeginWillCommand(clientID string, epoch uint64) []byte {
	return codec.AppendUint(codec.AppendString(command(kindBeginWill), clientID), epoch)
}

func (s *State) applyBeginWill(node string, r *codec.Reader) any {
	id, epoch := r.String(), r.Uint()
	if r.Err() != nil {
		return r.Err()
	}
	if !s.PublishesWill(node, id, epoch) {
		return WillElsewhere
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := *s.owners[id]
	start := WillFirst
	begin := func(will *[]byte) {
		if HasBegun(*will) {
			start = WillRepeated
		} else {
			*will = withBegun(*will)
		}
	}
	if now.Epoch == epoch && now.Will != nil {
		begin(&now.Will)
	}
	now.Due = slices.Clone(now.Due)
	for i := range now.Due {
		if d := &now.Due[i]; d.Epoch == epoch {
			begin(&d.Will)
			d.Waits = false
		}
	}
	if start == WillFirst {
		s.replaceOwner(id, &now)
	}
	return start
}

// willFlags returns the position of the flags in an encoded will: they follow its delay.
func willFlags(will []byte) (int, bool) {
	r, err := record.Open(will)
	if err != nil {
		return 0, false
	}
	r.Uint()
	return len(will) - len(r.Rest()), r.More()
}

// HasBegun reports whether a node has begun to publish an encoded will.
func HasBegun(will []byte) bool {
	at, ok := willFlags(will)
	return ok && will[at]&flagBegun != 0
}

func withBegun(will []byte) []byte {
	will = slices.Clone(will)
	if at, ok := willFlags(will); ok {
		will[at] |= flagBegun
	}
	return will
}

// AcceptCommand returns the command that a node proposes before it accepts the CONNECT of a client
// that has wills from earlier connections. Those whose delay is not over become void
// [MQTT-3.1.3-9]. epoch is that of the claim. The result is false if there has been another claim
// since, and then the wills still wait.
func AcceptCommand(clientID string, epoch uint64) []byte {
	return codec.AppendUint(codec.AppendString(command(kindAccept), clientID), epoch)
}

func (s *State) applyAccept(node string, r *codec.Reader) any {
	id, epoch := r.String(), r.Uint()
	if r.Err() != nil {
		return r.Err()
	}
	o := s.Placement(id)
	if o == nil || o.Epoch != epoch || o.Node != node {
		return false
	}
	now := *o
	now.Due = slices.DeleteFunc(slices.Clone(o.Due), func(d DueWill) bool { return d.Waits })
	s.mu.Lock()
	s.replaceOwner(id, &now)
	s.mu.Unlock()
	for _, d := range o.Due {
		if d.Waits {
			s.node.WillClaimed(d.Node, id, d.Epoch, false)
		}
	}
	return true
}

func (s *State) applyWillDone(r *codec.Reader) any {
	id, epoch := r.String(), r.Uint()
	if r.Err() != nil {
		return r.Err()
	}
	s.Delivered.End(id, dedup.Key{Will: epoch}, math.MaxUint64)
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.owners[id]
	if o == nil {
		return nil
	}
	now := *o
	if o.Epoch == epoch {
		now.Will, now.Successor = nil, ""
	}
	now.Due = slices.DeleteFunc(slices.Clone(o.Due), func(d DueWill) bool {
		return d.Epoch == epoch
	})
	s.replaceOwner(id, &now)
	return nil
}

// replaceOwner replaces the Owner of a client, or removes it if the new one is empty. The caller
// holds s.mu.
func (s *State) replaceOwner(clientID string, now *Placement) {
	if old := s.owners[clientID]; s.sharesStore() && !old.hasWillsOf(now) {
		s.rewilled = append(s.rewilled, clientID)
	}
	if now.isEmpty() {
		delete(s.owners, clientID)
		return
	}
	s.owners[clientID] = now
}

// PublishesWill reports whether a node must publish the will of a connection.
func (s *State) PublishesWill(node, clientID string, epoch uint64) bool {
	o := s.Placement(clientID)
	switch {
	case o == nil:
		return false
	case o.Epoch == epoch && o.Will != nil && o.Successor == "":
		return o.Node == node
	case o.Epoch == epoch && o.Will != nil:
		return o.Successor == node
	}
	return slices.ContainsFunc(o.Due, func(d DueWill) bool {
		return d.Epoch == epoch && d.Node == node
	})
}

// IsWillOver reports whether a will has been published or has become void. It returns false for the
// will of a claim that has not been applied yet.
func (s *State) IsWillOver(clientID string, epoch uint64) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if epoch > s.epoch {
		return false
	}
	o := s.owners[clientID]
	if o == nil {
		return true
	}
	waits := o.Epoch == epoch && o.Will != nil
	return !waits && !slices.ContainsFunc(o.Due, func(d DueWill) bool { return d.Epoch == epoch })
}

// ForgetIfOver deletes what Delivered has about an exchange if it is a will that is over, and then
// returns true. A will may end while a late copy of it arrives, and the record of who has had the
// will ends with it. So a caller first looks for a recipient in Delivered, and then calls this.
func (s *State) ForgetIfOver(publisher string, o *session.Origin) bool {
	if o.Will == 0 || !s.IsWillOver(publisher, o.Will) {
		return false
	}
	s.Delivered.End(publisher, dedup.KeyOf(o), math.MaxUint64)
	return true
}

// PendingWill is a will that a node must publish because the client's node was lost.
type PendingWill struct {
	ClientID string
	Epoch    uint64 // the epoch of the connection
	Will     []byte
	Due      bool // publish the will at once, not after its delay
	// DisconnectedAt is when the client had disconnected, in Unix seconds; 0 if it was connected when its
	// node was lost.
	DisconnectedAt int64
}

// PendingWills returns the wills of clients of lost nodes that a node must publish.
func (s *State) PendingWills(node string) (list []PendingWill) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for id, o := range s.owners {
		away := int64(0)
		if k := s.kept[id]; k != nil {
			away = k.DisconnectedAt
		}
		if o.Successor == node && o.Will != nil {
			over := o.Owner == "" // the session was lost with the node, or has ended
			list = append(list, PendingWill{id, o.Epoch, o.Will, over, away})
		}
		for _, d := range o.Due {
			if d.FailedOver && d.Node == node {
				list = append(list, PendingWill{id, d.Epoch, d.Will, !d.Waits, away})
			}
		}
	}
	return list
}
