package fsm

import (
	"slices"

	"github.com/shoalmq/shoal/internal/codec"
)

// Placement records which node serves a client, and which node has the client's session. Each claim of
// a client gets a new epoch. A node with an older epoch can neither deliver messages nor
// acknowledge them. An Owner never changes, but is replaced.
type Placement struct {
	Node    string // where the client is or was last connected; "" if that node was lost
	Owner   string // the node that has the session; "" if there is none
	Creator Creator
	Epoch   uint64 // the epoch of the last claim
	Will    []byte // the encoded will of the last claim; nil if there is none
	// Successor is the node that publishes the Will if the client's node was lost; otherwise "".
	Successor string
	// MovedEpoch is the epoch with which the session came to its home. Changes with an earlier epoch
	// are ignored.
	MovedEpoch uint64
	// Due are the wills of earlier connections that must be published, perhaps after a delay. They
	// are removed when all nodes know that they were.
	Due []DueWill
	// FailoverIndex is the step in which the home inherited the session from a lost node, 0 if it did not.
	FailoverIndex uint64
	// EarlierFailovers are the steps of earlier inheritances since the session last moved to a living node.
	// The oldest is the first. There are at most MaxFailures.
	EarlierFailovers []uint64
}

// DueWill is the will of a connection that has ended.
type DueWill struct {
	Epoch      uint64 // the epoch of the connection
	Node       string // the node that publishes the will
	Will       []byte
	FailedOver bool // the connection was on another node, which was lost
	// Waits: the delay of the will is not over. The will becomes void if a CONNECT of the client is
	// accepted before. Until then, the will of that CONNECT does not count.
	Waits bool
}

// MaxFailures is the number of losses that are remembered for each node and each session. It is more
// than there can be while one message is on its way to a lost node.
const MaxFailures = 8

// inheritedIn records the step in which the session's home was lost.
func (o *Placement) inheritedIn(step uint64) {
	if o.FailoverIndex != 0 {
		recent := o.EarlierFailovers[max(0, len(o.EarlierFailovers)+1-MaxFailures):]
		o.EarlierFailovers = append(slices.Clone(recent), o.FailoverIndex)
	}
	o.FailoverIndex = step
}

// dueNext returns Due after the connection of the last claim has ended. over is set if the session
// has ended too, so that no will waits any longer.
func (o *Placement) dueNext(over bool) []DueWill {
	due := slices.Clone(o.Due)
	if o.Will != nil && !o.isConnecting() {
		d := DueWill{Epoch: o.Epoch, Node: o.Node, Will: o.Will}
		if o.Successor != "" {
			d.Node, d.FailedOver = o.Successor, true
		}
		d.Waits = willDelay(o.Will) > 0 && !HasBegun(o.Will)
		due = append(due, d)
	}
	for i := range due {
		due[i].Waits = due[i].Waits && !over
	}
	return due
}

// isConnecting reports whether a will waits because the CONNECT of the last claim has not been
// accepted.
func (o *Placement) isConnecting() bool {
	return slices.ContainsFunc(o.Due, func(d DueWill) bool { return d.Waits })
}

// isEmpty reports whether the Owner contains nothing that must be remembered.
func (o *Placement) isEmpty() bool {
	return o.Node == "" && o.Owner == "" && o.Will == nil && len(o.Due) == 0
}

// Placement returns the Owner of a client, nil if there is none.
func (s *State) Placement(clientID string) *Placement {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.owners[clientID]
}

// IsOwner reports whether a node has the session of a client.
func (s *State) IsOwner(node, clientID string) bool {
	o := s.Placement(clientID)
	return o != nil && o.Owner == node
}

// Holds reports whether a node may still serve a client with the epoch of its claim.
func (s *State) Holds(node, clientID string, epoch uint64) bool {
	o := s.Placement(clientID)
	return o != nil && o.Epoch == epoch && o.Node == node
}

// WasFailedOver reports whether a home of the client's session was ever lost.
func (s *State) WasFailedOver(clientID string) bool {
	o := s.Placement(clientID)
	return o != nil && o.FailoverIndex != 0
}

// CreatorOf returns the Creator of a client's session.
func (s *State) CreatorOf(clientID string) Creator {
	if o := s.Placement(clientID); o != nil {
		return o.Creator
	}
	return Creator{}
}

func appendOwner(b []byte, clientID string, o *Placement) []byte {
	b = codec.AppendString(b, clientID)
	b = codec.AppendString(b, o.Node)
	b = codec.AppendString(b, o.Owner)
	b = codec.AppendUint(b, o.Epoch)
	b = codec.AppendBytes(b, o.Will)
	b = codec.AppendString(b, o.Successor)
	b = codec.AppendUint(codec.AppendUint(b, o.MovedEpoch), o.FailoverIndex)
	b = codec.AppendUint(b, uint64(len(o.EarlierFailovers)))
	for _, step := range o.EarlierFailovers {
		b = codec.AppendUint(b, step)
	}
	b = codec.AppendUint(b, uint64(len(o.Due)))
	for _, d := range o.Due {
		b = codec.AppendString(codec.AppendUint(b, d.Epoch), d.Node)
		b = codec.AppendBool(codec.AppendBytes(b, d.Will), d.FailedOver)
		b = codec.AppendBool(b, d.Waits)
	}
	return o.Creator.Append(b)
}

func readOwner(r *codec.Reader) (clientID string, o *Placement) {
	clientID = r.String()
	o = &Placement{
		Node: r.String(), Owner: r.String(), Epoch: r.Uint(), Will: readWill(r),
		Successor: r.String(), MovedEpoch: r.Uint(), FailoverIndex: r.Uint(),
	}
	for range r.Count() {
		o.EarlierFailovers = append(o.EarlierFailovers, r.Uint())
	}
	for range r.Count() {
		o.Due = append(o.Due, DueWill{r.Uint(), r.String(), readWill(r), r.Bool(), r.Bool()})
	}
	o.Creator = ReadLastCreator(r)
	return clientID, o
}

// readWill returns a copy of an encoded will, nil if there is none.
func readWill(r *codec.Reader) []byte {
	if will := r.Bytes(); len(will) > 0 {
		return slices.Clone(will)
	}
	return nil
}

// HasSession reports whether a client has a session on any node.
func (s *State) HasSession(clientID string) bool {
	o := s.Placement(clientID)
	return o != nil && o.Owner != ""
}

// EndedBy reports whether a client neither has a session nor is connected or connecting. If it
// begins a session later, the epoch of that is greater than the one returned.
func (s *State) EndedBy(clientID string) (epoch uint64, ended bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	o := s.owners[clientID]
	if s.kept[clientID] != nil || o != nil && (o.Owner != "" || o.Node != "") {
		return 0, false
	}
	return s.epoch, true
}
