package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// Placement records which node serves a client, and which node owns the client's session. Each
// claim of a client gets a new epoch. A node with an older epoch can neither deliver messages nor
// acknowledge them. A Placement never changes, but is replaced.
type Placement struct {
	Node    string // where the client is or was last connected; "" if that node failed or refused it
	Owner   string // the node that has the session; "" if there is none
	Creator Creator
	Epoch   uint64 // the epoch of the last claim
	Will    []byte // the encoded will of the last claim; nil if there is none
	// Successor is the node that publishes the Will if the client's node failed; otherwise "".
	Successor string
	// MovedEpoch is the epoch with which the session came to its owner. Changes with an earlier
	// epoch are ignored.
	MovedEpoch uint64
	// Due are the wills of earlier connections that must be published, perhaps after a delay. They
	// are removed when their publication is committed.
	Due []DueWill
	// FailoverIndex is the membership index at which the owner got the session from a failed node,
	// 0 if it did not.
	FailoverIndex uint64
	// EarlierFailovers are the membership indexes of earlier failovers since the session's last
	// move, the oldest first: the last MaxFailures, and those that broadcasts depend on.
	EarlierFailovers []uint64
}

// DueWill is the will of a connection that has ended.
type DueWill struct {
	Epoch      uint64 // the epoch of the connection
	Node       string // the node that publishes the will
	Will       []byte
	FailedOver bool // the connection was on another node, which failed
	// Waits is set while the delay of the will is not over. The will is cancelled if a CONNECT of
	// the client is accepted before. Until then, the will of that CONNECT does not count.
	Waits bool
}

// MaxFailures is the number of failures that are remembered for each node and each session. It is
// more than there can be while one message is on its way to a failed node.
const MaxFailures = 8

// recordFailover records the membership index at which the session's owner failed. Of the old
// failovers, it keeps those inUse and the ones just before; see fanout.Broadcast.Addresses.
func (p *Placement) recordFailover(index uint64, inUse map[uint64]bool) {
	if p.FailoverIndex != 0 {
		all := append(slices.Clone(p.EarlierFailovers), p.FailoverIndex)
		p.EarlierFailovers = nil
		for i, failover := range all {
			if i >= len(all)-MaxFailures || inUse[failover] || inUse[all[i+1]] {
				p.EarlierFailovers = append(p.EarlierFailovers, failover)
			}
		}
	}
	p.FailoverIndex = index
}

// dueNext returns Due after the connection of the last claim has ended. over is set if the session
// has ended too, so that no will waits any longer.
func (p *Placement) dueNext(over bool) []DueWill {
	due := slices.Clone(p.Due)
	if p.Will != nil && !p.isConnecting() {
		d := DueWill{Epoch: p.Epoch, Node: p.Node, Will: p.Will}
		if p.Successor != "" {
			d.Node = p.Successor
			d.FailedOver = true
		}
		d.Waits = willDelay(p.Will) > 0 && !hasBegun(p.Will)
		due = append(due, d)
	}
	for i := range due {
		due[i].Waits = due[i].Waits && !over
	}
	return due
}

// isConnecting reports whether a will waits because the CONNECT of the last claim has not been
// accepted.
func (p *Placement) isConnecting() bool {
	return slices.ContainsFunc(p.Due, func(d DueWill) bool { return d.Waits })
}

// isEmpty reports whether the Placement contains nothing that must be remembered.
func (p *Placement) isEmpty() bool {
	return p.Node == "" && p.Owner == "" && p.Will == nil && len(p.Due) == 0
}

// isSettled reports whether the Placement names at most one node, and has no wills of earlier
// connections.
func (p *Placement) isSettled() bool {
	node := cmp.Or(p.Owner, p.Node, p.Successor)
	return len(p.Due) == 0 && cmp.Or(p.Node, node) == node && cmp.Or(p.Successor, node) == node
}

// isPlain reports whether the Placement is settled, and has no will.
func (p *Placement) isPlain() bool { return p.Will == nil && p.Successor == "" && p.isSettled() }

// Placement returns the Placement of a client, nil if there is none.
func (s *State) Placement(clientID string) *Placement {
	return s.lockedPlacement(clientID, new(Placement)) // inlined, like State.placement
}

func (s *State) lockedPlacement(clientID string, into *Placement) *Placement {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.loadPlacement(clientID, into)
}

// IsOwner reports whether a node has the session of a client.
func (s *State) IsOwner(node, clientID string) bool {
	p := s.Placement(clientID)
	return p != nil && p.Owner == node
}

// Holds reports whether a node may still serve a client with the epoch of its claim.
func (s *State) Holds(node, clientID string, epoch uint64) bool {
	p := s.Placement(clientID)
	return p != nil && p.Epoch == epoch && p.Node == node
}

// WasFailedOver reports whether the client's session has been restored in a failover.
func (s *State) WasFailedOver(clientID string) bool {
	p := s.Placement(clientID)
	return p != nil && p.FailoverIndex != 0
}

// CreatorOf returns the Creator of a client's session.
func (s *State) CreatorOf(clientID string) Creator {
	if p := s.Placement(clientID); p != nil {
		return p.Creator
	}
	return Creator{}
}

func appendPlacement(b []byte, clientID string, p *Placement) []byte {
	b = codec.AppendString(b, clientID)
	b = codec.AppendString(b, p.Node)
	b = codec.AppendString(b, p.Owner)
	b = codec.AppendUint(b, p.Epoch)
	b = codec.AppendBytes(b, p.Will)
	b = codec.AppendString(b, p.Successor)
	b = codec.AppendUint(codec.AppendUint(b, p.MovedEpoch), p.FailoverIndex)
	b = codec.AppendUint(b, uint64(len(p.EarlierFailovers)))
	for _, index := range p.EarlierFailovers {
		b = codec.AppendUint(b, index)
	}
	b = codec.AppendUint(b, uint64(len(p.Due)))
	for _, d := range p.Due {
		b = codec.AppendString(codec.AppendUint(b, d.Epoch), d.Node)
		b = codec.AppendBool(codec.AppendBytes(b, d.Will), d.FailedOver)
		b = codec.AppendBool(b, d.Waits)
	}
	return p.Creator.Append(b)
}

// readPlacement reads what appendPlacement wrote after the ClientID.
func readPlacement(encoded string) (*Placement, error) {
	r := codec.NewStringReader(encoded)
	p := &Placement{
		Node: r.String(), Owner: r.String(), Epoch: r.Uint(), Will: readWill(r),
		Successor: r.String(), MovedEpoch: r.Uint(), FailoverIndex: r.Uint(),
	}
	for range r.Count() {
		p.EarlierFailovers = append(p.EarlierFailovers, r.Uint())
	}
	for range r.Count() {
		p.Due = append(p.Due, DueWill{r.Uint(), r.String(), readWill(r), r.Bool(), r.Bool()})
	}
	p.Creator = ReadLastCreator(r)
	return p, r.Err()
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
	p := s.Placement(clientID)
	return p != nil && p.Owner != ""
}

// EndedBy reports whether a client neither has a session nor is connected or connecting. If it
// starts a session later, the epoch of that is greater than the one returned.
func (s *State) EndedBy(clientID string) (epoch uint64, ended bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	p := s.placement(clientID)
	if s.session(clientID) != nil || p != nil && (p.Owner != "" || p.Node != "") {
		return 0, false
	}
	return s.epoch, true
}

// OnSessionEnded has fn called when a session has ended on any node. The State is locked then, so
// fn must not ask it for anything. OnSessionEnded must be called before the first command.
func (s *State) OnSessionEnded(fn func(clientID string)) { s.ended = fn }

// setPlacement replaces the Placement of a client, or removes it if the new one is empty. The
// caller holds s.mu.
func (s *State) setPlacement(clientID string, now *Placement) {
	old := s.unpack(clientID)
	if s.sharesStore() && !old.hasWillsOf(now) {
		s.changedWills = append(s.changedWills, clientID)
	}
	if s.ended != nil && old != nil && old.Owner != "" && now.Owner == "" {
		s.ended(clientID)
	}
	if !now.isEmpty() {
		s.placements[clientID] = now
		return
	}
	delete(s.placements, clientID)
	s.records.byID.Delete(clientID)
	s.records.longLists.Delete(clientID)
}

// Creator is the Principal that created a session and owns it (MQTT 5.0, section 5.4.2). The zero
// value means that the Principal is not known, and any may use the session.
//
// Where no users are verified, a Creator that is not Known may still have a Name, such as the
// subject of a certificate. It keeps out only other such Creators, so the sessions stay usable when
// the operator adds users.
type Creator struct {
	Known bool
	// Guest says that only clients have used the session which could have logged in, and have not.
	Guest  bool
	Name   string
	Tenant string // only nodes of format level 9 read it; the ClientID names the tenant
	Queue  QueueLimits
}

// QueueLimits are the limits for the queue of a session that the Authenticator has set at the last
// CONNECT. 0 means the limit of the broker.
type QueueLimits struct{ Messages, Bytes uint64 }

// These bits tell what an encoded Creator contains.
const (
	isKnown = 1 << iota
	hasQueueLimits
	isGuest
)

// Admits reports whether another Principal may use the session.
func (c Creator) Admits(other Creator) bool {
	return c.rank() != other.rank() || c.Name == other.Name
}

// rank is 0 for nobody, 1 for a Name that is not Known, and 2 for a Known one.
func (c Creator) rank() int {
	switch {
	case c.Known:
		return 2
	case c.Name != "":
		return 1
	}
	return 0
}

// outranks reports whether c replaces other as the owner of a session.
func (c Creator) outranks(other Creator) bool { return c.rank() > other.rank() }

// Or returns c, unless it is not Known and another record of the session says as much or more.
func (c Creator) Or(other Creator) Creator {
	if c.Known || c.outranks(other) {
		return c
	}
	return other
}

// ResumedBy returns the Creator of a session after a client that it admits has resumed it. A
// session that belongs to nobody goes to that client.
func (c Creator) ResumedBy(client Creator) Creator {
	if !client.outranks(c) {
		client.Known, client.Name = c.Known, c.Name
		client.Guest = client.Guest && c.Guest
	}
	return client
}

// Append appends c to a record.
func (c Creator) Append(b []byte) []byte {
	var has byte
	if c.Known {
		has |= isKnown
	}
	if c.Guest {
		has |= isGuest
	}
	if c.Queue != (QueueLimits{}) {
		has |= hasQueueLimits
	}
	b = codec.AppendString(codec.AppendString(append(b, has), c.Name), c.Tenant)
	if has&hasQueueLimits != 0 {
		b = codec.AppendUint(codec.AppendUint(b, c.Queue.Messages), c.Queue.Bytes)
	}
	return b
}

// ReadCreator reads what Append wrote.
func ReadCreator(r *codec.Reader) Creator { return readCreatorRef(r).clone() }

// clone returns c with its strings in memory of their own.
func (c Creator) clone() Creator {
	c.Name = strings.Clone(c.Name)
	c.Tenant = strings.Clone(c.Tenant)
	return c
}

// readCreatorRef is ReadCreator with strings that refer to the record.
func readCreatorRef(r *codec.Reader) Creator {
	has := r.Byte()
	c := Creator{
		Known: has&isKnown != 0, Guest: has&isGuest != 0,
		Name: r.StringRef(), Tenant: r.StringRef(),
	}
	if has&hasQueueLimits != 0 {
		c.Queue = QueueLimits{Messages: r.Uint(), Bytes: r.Uint()}
	}
	return c
}

// ReadLastCreator is ReadCreator at the end of a record. Earlier versions wrote such records
// without a Creator, or without its tenant.
func ReadLastCreator(r *codec.Reader) (c Creator) {
	var has byte
	if r.More() {
		has = r.Byte()
		c.Known, c.Guest = has&isKnown != 0, has&isGuest != 0
		c.Name = r.String()
	}
	if r.More() {
		c.Tenant = r.String()
	}
	if has&hasQueueLimits != 0 {
		c.Queue = QueueLimits{Messages: r.Uint(), Bytes: r.Uint()}
	}
	return c
}
