package fsm

import (
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
)

// A claim contains the client's will, so that another node can publish the will if the client's
// node fails. For each will, one node at a time is responsible, until all nodes know that the
// will was published.

// flagBegun is set in the flags of an encoded will when a node has started to publish it.
const flagBegun = 1 << 7

// WillDoneCommand returns the command for a will that was published or was cancelled. epoch is
// that of its connection.
func WillDoneCommand(clientID string, epoch uint64) []byte {
	return codec.AppendUint(codec.AppendString(command(kindWillDone), clientID), epoch)
}

// WillStart is the result of BeginWillCommand.
type WillStart byte

// The results of BeginWillCommand.
const (
	// WillElsewhere means that the node must not publish the will: another node does, or the will
	// was published or was cancelled.
	WillElsewhere WillStart = iota
	// WillFirst means that nobody has received the will.
	WillFirst
	// WillRepeated means that recipients may have received the will.
	WillRepeated
)

// String returns the name of the result.
func (w WillStart) String() string {
	return [...]string{"elsewhere", "first", "repeated"}[w]
}

// BeginWillCommand returns the command that a node proposes before it publishes a will. If the node
// fails afterwards, its successor knows that some recipients may have received the will.
func BeginWillCommand(clientID string, epoch uint64) []byte {
	return codec.AppendUint(codec.AppendString(command(kindBeginWill), clientID), epoch)
}

func (s *State) applyBeginWill(node string, r *codec.Reader) any {
	id := r.String()
	epoch := r.Uint()
	if r.Err() != nil {
		return r.Err()
	}
	if !s.PublishesWill(node, id, epoch) {
		return WillElsewhere
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := *s.placement(id)
	start := WillFirst
	begin := func(will *[]byte) {
		if hasBegun(*will) {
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
		s.setPlacement(id, &now)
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

// hasBegun reports whether a node has started to publish an encoded will.
func hasBegun(will []byte) bool {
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
// that has wills from earlier connections. Those whose delay is not over are cancelled
// [MQTT-3.1.3-9]. epoch is that of the claim. The result is false if there has been another claim
// since, and then the wills still wait.
func AcceptCommand(clientID string, epoch uint64) []byte {
	return codec.AppendUint(codec.AppendString(command(kindAccept), clientID), epoch)
}

func (s *State) applyAccept(node string, r *codec.Reader) any {
	id := r.String()
	epoch := r.Uint()
	if r.Err() != nil {
		return r.Err()
	}
	p := s.Placement(id)
	if p == nil || p.Epoch != epoch || p.Node != node {
		return false
	}
	now := *p
	now.Due = slices.DeleteFunc(slices.Clone(p.Due), func(d DueWill) bool { return d.Waits })
	s.mu.Lock()
	s.setPlacement(id, &now)
	s.mu.Unlock()
	for _, d := range p.Due {
		if d.Waits {
			s.node.WillClaimed(d.Node, id, d.Epoch, false)
		}
	}
	return true
}

func (s *State) applyWillDone(r *codec.Reader) any {
	id := r.String()
	epoch := r.Uint()
	if r.Err() != nil {
		return r.Err()
	}
	s.Delivered.End(id, dedup.Key{Will: epoch}, math.MaxUint64)
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.unpack(id)
	if p == nil {
		return nil
	}
	now := *p
	if p.Epoch == epoch {
		now.Will = nil
		now.Successor = ""
	}
	now.Due = slices.DeleteFunc(slices.Clone(p.Due), func(d DueWill) bool {
		return d.Epoch == epoch
	})
	s.setPlacement(id, &now)
	return nil
}

// PublishesWill reports whether a node must publish the will of a connection.
func (s *State) PublishesWill(node, clientID string, epoch uint64) bool {
	p := s.Placement(clientID)
	switch {
	case p == nil:
		return false
	case p.Epoch == epoch && p.Will != nil && p.Successor == "":
		return p.Node == node
	case p.Epoch == epoch && p.Will != nil:
		return p.Successor == node
	}
	return slices.ContainsFunc(p.Due, func(d DueWill) bool {
		return d.Epoch == epoch && d.Node == node
	})
}

// IsWillOver reports whether a will has been published or was cancelled. It returns false for the
// will of a claim that has not been applied yet.
func (s *State) IsWillOver(clientID string, epoch uint64) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if epoch > s.epoch {
		return false
	}
	p := s.placement(clientID)
	if p == nil {
		return true
	}
	waits := p.Epoch == epoch && p.Will != nil
	return !waits && !slices.ContainsFunc(p.Due, func(d DueWill) bool { return d.Epoch == epoch })
}

// ForgetIfOver deletes what Delivered has about an exchange if it is a will that is over, and then
// returns true. A will may end while a late copy of it arrives, and the record of who has received
// the will ends with it. So a caller first looks for a recipient in Delivered, and then calls this.
func (s *State) ForgetIfOver(publisher string, o *session.Origin) bool {
	if o.Will == 0 || !s.IsWillOver(publisher, o.Will) {
		return false
	}
	s.Delivered.End(publisher, dedup.KeyOf(o), math.MaxUint64)
	return true
}

// PendingWill is a will that a node must publish because the client's node failed.
type PendingWill struct {
	Epoch uint64 // the epoch of the connection
	Will  []byte
	Due   bool // publish the will at once, not after its delay
	// DisconnectedAt is when the client had disconnected, in Unix seconds; 0 if it was connected
	// when its node failed.
	DisconnectedAt int64
}

// ClientsWithPendingWills returns the ClientIDs for which a node had PendingWills when the loop
// started. Clients that have connected again come first, because their CONNECTs wait for the wills.
// The loop holds no lock.
func (s *State) ClientsWithPendingWills(node string) iter.Seq[string] {
	return func(yield func(string) bool) {
		v := s.view()
		for _, areBack := range []bool{true, false} {
			mayHaveWill := func(r *role) bool { return !areBack && r.successor == node }
			for id, c := range v.from("", mayHaveWill) {
				if len(c.pendingWills(node)) > 0 && areBack == (len(c.placement.Due) > 0) &&
					!yield(strings.Clone(id)) {
					return
				}
			}
		}
	}
}

// PendingWills returns the wills of a client that a node must publish for failed nodes, the oldest
// first.
func (s *State) PendingWills(node, clientID string) []PendingWill {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return viewed{s.placement(clientID), s.session(clientID)}.pendingWills(node)
}

func (c viewed) pendingWills(node string) (list []PendingWill) {
	p := c.placement
	if p == nil {
		return nil
	}
	disconnectedAt := int64(0)
	if c.session != nil {
		disconnectedAt = c.session.DisconnectedAt
	}
	for _, d := range p.Due {
		if d.FailedOver && d.Node == node {
			list = append(list, PendingWill{d.Epoch, d.Will, !d.Waits, disconnectedAt})
		}
	}
	if p.Successor == node && p.Will != nil {
		over := p.Owner == "" // the session ended with the node, or has ended
		list = append(list, PendingWill{p.Epoch, p.Will, over, disconnectedAt})
	}
	return list
}

// If the nodes share a store, it also has the wills that are not over. So they are published even
// if all nodes stop and the replicated log is gone.

// hasWillsOf reports whether two Placements have the same wills. Either may be nil.
func (p *Placement) hasWillsOf(other *Placement) bool {
	a, b := p.wills(), other.wills()
	return slices.EqualFunc(a, b, func(a, b DueWill) bool {
		return a.Epoch == b.Epoch && a.FailedOver == b.FailedOver &&
			hasBegun(a.Will) == hasBegun(b.Will)
	})
}

// wills returns the wills that are not over, without the nodes that publish them. FailedOver is set
// for those that are due.
func (p *Placement) wills() (list []DueWill) {
	if p == nil {
		return nil
	}
	for _, d := range p.Due {
		list = append(list, DueWill{Epoch: d.Epoch, Will: d.Will, FailedOver: !d.Waits})
	}
	if p.Will != nil && !p.isConnecting() {
		list = append(list, DueWill{Epoch: p.Epoch, Will: p.Will})
	}
	return list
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
	for id, c := range s.view().from("", func(r *role) bool { return r.has(willTrait) }) {
		if p := c.placement; p != nil && (p.Will != nil || len(p.Due) > 0) {
			ids = append(ids, strings.Clone(id))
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
	if p := s.placement(id); p != nil {
		*now = *p
	}
	if now.Will != nil || len(now.Due) > 0 {
		return nil
	}
	for r.More() {
		epoch := r.Uint()
		due := r.Bool()
		will := readWill(r)
		if due || now.Owner == "" {
			now.Due = append(now.Due,
				DueWill{Epoch: epoch, Node: node, Will: will, FailedOver: true})
		} else {
			now.Will, now.Successor = will, node
		}
	}
	if r.Err() != nil {
		return r.Err()
	}
	s.setPlacement(id, now)
	return nil
}
