package fsm

import (
	"errors"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
)

// ErrNotCreator is the result of a Claim for a client whose session belongs to another Principal.
var ErrNotCreator = errors.New("shoal: the session belongs to another principal")

// ErrSuperseded is the result of a Claim with Follows if there has been another claim since.
var ErrSuperseded = errors.New("shoal: another node has claimed the client")

// Claim is the command with which a node claims a client that connects to it.
type Claim struct {
	ClientID string
	// Will is the client's encoded will, nil for none. It is a record that starts with the Will
	// Delay Interval and a byte for flags, of which package fsm uses the highest.
	Will       []byte
	CleanStart bool
	By         Creator
	// Follows is the Epoch of the Placement on which the node based its decision, 0 if there was
	// none. The claim is refused if a node has claimed the client since. A claim without Follows is
	// never refused for this reason.
	Follows *uint64
}

// Command returns the command. Its result is a Claimed, ErrNotCreator or ErrSuperseded.
func (c *Claim) Command() []byte { return c.command(kindClaim) }

// BeginCommand is Command for a client whose session will end with its connection. If the client
// has no session, the command includes the Move, and its result is a Begun. It needs level 3.
func (c *Claim) BeginCommand() []byte { return c.command(kindClaimAndBegin) }

// Begun is the result of a claim that has also made the node the owner of a new session.
type Begun struct{ Epoch uint64 }

func (c *Claim) command(k kind) []byte {
	cmd := codec.AppendBytes(codec.AppendString(command(k), c.ClientID), c.Will)
	cmd = c.By.Append(codec.AppendBool(cmd, c.CleanStart))
	if c.Follows != nil {
		cmd = codec.AppendUint(cmd, *c.Follows)
	}
	return cmd
}

// Claimed is the result of a Claim.
type Claimed struct {
	Epoch uint64
	Owner string // the node that has the client's session; "" if there is no session
}

// applyClaim makes the proposing node the one that serves the client. For begins, see
// Claim.BeginCommand.
func (s *State) applyClaim(node string, r *codec.Reader, begins bool) any {
	id := r.String()
	will := readWill(r)
	cleanStart := r.Bool()
	by := ReadLastCreator(r)
	conditional := r.More()
	var follows uint64
	if conditional {
		follows = r.Uint()
	}
	if r.Err() != nil {
		return r.Err()
	}
	s.mu.Lock()
	old := s.unpack(id)
	if old == nil {
		old = &Placement{}
	}
	if conditional && old.Epoch != follows {
		s.mu.Unlock()
		return ErrSuperseded
	}
	if old.Owner != "" && !old.Creator.Admits(by) {
		s.mu.Unlock()
		return ErrNotCreator
	}
	s.epoch++
	now := &Placement{
		Creator: old.Creator, Node: node, Owner: old.Owner, Epoch: s.epoch, Will: will,
		MovedEpoch: old.MovedEpoch, FailoverIndex: old.FailoverIndex,
		EarlierFailovers: old.EarlierFailovers,
		Due:              old.dueNext(cleanStart), // the earlier connection ends now, if not before
	}
	if old.Owner == "" { // otherwise the session may have a creator that is not known
		now.Creator = by
	}
	now.Creator.Queue = by.Queue
	now.Creator.Guest = by.Guest && now.Creator.Known && (now.Creator.Guest || cleanStart)
	begins = begins && old.Owner == "" && s.session(id) == nil
	if begins {
		now.Owner = node
		now.MovedEpoch = now.Epoch
		now.EarlierFailovers = nil
		s.moveStored(&Move{ClientID: id, What: None})
	}
	s.setPlacement(id, now)
	if old.Owner == node { // otherwise the session must move before anything is sent to the client
		if sess := s.mutableSession(id); sess != nil && !sess.HasEnded() {
			sess.claim(now.Epoch, now.FailoverIndex)
		}
	}
	s.mu.Unlock()
	for _, d := range now.Due {
		if !d.Waits {
			s.node.WillClaimed(d.Node, id, d.Epoch, true)
		}
	}
	s.node.ClientClaimed(node, id, cleanStart)
	if begins {
		return Begun{now.Epoch}
	}
	return Claimed{Epoch: now.Epoch, Owner: old.Owner}
}

// Withdrawal is the command of a node that has refused a CONNECT after its Claim. Without it, the
// node would seem to serve the client, and the owner could not release the session.
type Withdrawal struct {
	ClientID string
	// After is an epoch from before the claim. The node may not know that of the claim itself.
	After uint64
	// Begun is the epoch of the claim if the node has proposed the Move of a new session, and
	// otherwise 0. The client does not know of that session, so it is deleted.
	Begun uint64
}

// Command returns the command. It has no result.
func (w Withdrawal) Command() []byte {
	cmd := codec.AppendString(command(kindWithdraw), w.ClientID)
	return codec.AppendUint(codec.AppendUint(cmd, w.After), w.Begun)
}

func (s *State) applyWithdraw(node string, r *codec.Reader) any {
	w := Withdrawal{ClientID: r.String(), After: r.Uint(), Begun: r.Uint()}
	if r.Err() != nil {
		return r.Err()
	}
	s.mu.Lock()
	p := s.placement(w.ClientID)
	if p == nil || p.Node == "" {
		s.mu.Unlock()
		return nil
	}
	if w.Begun != 0 && p.Owner == node && p.MovedEpoch == w.Begun {
		s.deleteSession(w.ClientID)
	}
	isLast := p.Node == node && p.Epoch > w.After
	now := *p
	if isLast {
		now.Node = ""
		now.Will = nil // [MQTT-3.1.2-7]
		s.setPlacement(w.ClientID, &now)
	}
	s.mu.Unlock()
	if isLast && now.Owner != "" {
		s.node.ClaimWithdrawn(now.Owner, w.ClientID)
	}
	return nil
}

// willDelay returns the delay of a will in seconds.
func willDelay(will []byte) uint32 {
	r, err := record.Open(will)
	if err != nil {
		return 0
	}
	return r.Uint32()
}

// Move is the command with which a node that has claimed a client becomes the owner of its session.
type Move struct {
	ClientID string
	Claimed         // the result of the claim
	What     Moving // what has happened to the session of the previous owner
	Expiry   uint32 // Session Expiry Interval
	// FailoverIndex is Placement.FailoverIndex from before the previous owner was asked for the
	// session.
	FailoverIndex uint64
	// From is the number of the last entry that the previous owner knows to be committed. Tail
	// replaces all entries after it.
	From uint64
	Tail []session.Entry
}

// Moving says what has happened to the session that the previous owner had.
type Moving byte

// The values of Moving.
const (
	Whole     Moving = iota // the new owner has it
	None                    // the previous owner had no session, or it had ended
	Discarded               // the client wants a new session
)

// Command returns the command. Its result is a bool: whether the proposing node now owns the
// session. It is false if a node has claimed the client since, if the proposing node has been
// evicted since, or if the previous owner has failed, so that its successor has the session. The
// successor may be the same node after a restart: it does not know of the move, and takes messages
// of shared groups. The result is also false if What is None although the session is stored.
func (m *Move) Command() []byte {
	cmd := codec.AppendUint(codec.AppendString(command(kindMove), m.ClientID), m.Epoch)
	cmd = codec.AppendUint(append(codec.AppendString(cmd, m.Owner), byte(m.What)), m.FailoverIndex)
	e := Encoder{buf: codec.AppendUint(codec.AppendUint(cmd, uint64(m.Expiry)), m.From)}
	e.entries(m.Tail)
	return e.buf
}

func (s *State) applyMove(node string, r *codec.Reader) any {
	m := Move{ClientID: r.String(), Claimed: Claimed{r.Uint(), r.String()}, What: Moving(r.Byte())}
	m.FailoverIndex = r.Uint()
	m.Expiry = r.Uint32()
	m.From = r.Uint()
	d := s.newDecoder(r)
	for range r.Count() {
		m.Tail = append(m.Tail, d.entry())
	}
	if r.Err() != nil {
		return r.Err()
	}
	s.mu.Lock()
	p := s.unpack(m.ClientID)
	if p == nil || p.Epoch != m.Epoch || p.Node != node || p.Owner != m.Owner ||
		(m.Owner != "" && p.FailoverIndex > m.FailoverIndex) ||
		(m.What == None && s.session(m.ClientID) != nil) {
		s.mu.Unlock()
		return false
	}
	if m.What == Whole {
		replaced := func(*spooled) []Range { return []Range{after(m.From)} }
		if err := s.load(m.ClientID, none, replaced); err != nil {
			s.mu.Unlock()
			return err
		}
	}
	now := *p
	now.Owner = node
	now.MovedEpoch = m.Epoch
	now.EarlierFailovers = nil
	s.setPlacement(m.ClientID, &now)
	s.moveStored(&m)
	s.mu.Unlock()
	if p.Owner != node {
		s.node.SessionMoved(m.ClientID, p.Owner, node)
	}
	return true
}

// moveStored updates the stored session after a move. The caller holds s.mu.
func (s *State) moveStored(m *Move) {
	if m.What != Whole {
		s.deleteSession(m.ClientID)
		s.Delivered.EndAll(m.ClientID, s.now())
		if m.Expiry == 0 {
			return
		}
	}
	sess := s.ensureSession(m.ClientID)
	sess.Expiry = m.Expiry
	sess.DisconnectedAt = 0
	sess.claimed = m.Epoch
	if m.What != Whole {
		return
	}
	// The previous owner received later entries after it had transferred the session. The new owner
	// may not have them yet.
	s.node.SessionLacks(m.ClientID, m.From)
	if sess.Recorded > m.From {
		sess.Recorded = m.From
		s.Delivered.Retract(m.ClientID, m.From)
	}
	if s.sharesStore() {
		return // the entries and their numbers are in the store
	}
	sess.LastBroadcast = 0 // the previous owner has given it what it had missed
	sess.truncate(m.From)
	for _, e := range m.Tail {
		s.recordEntry(m.ClientID, &e)
		sess.Add(e)
	}
	s.markWaiting(m.ClientID, m.Tail, 0)
}

// ReleaseCommand returns the command of a node on which a session has ended. epoch is that of the
// last claim with which the node served the client, 0 for none. The command has no effect if
// another node has claimed the client since.
func ReleaseCommand(clientID string, epoch uint64) []byte {
	return codec.AppendUint(codec.AppendString(command(kindRelease), clientID), epoch)
}

// IsReleasedBy reports whether a ReleaseCommand of a node ends the session. o may be nil.
func (p *Placement) IsReleasedBy(node string, epoch uint64) bool {
	return p != nil && p.Owner == node && (p.Node == "" || (p.Node == node && p.Epoch == epoch))
}

func (s *State) applyRelease(node string, r *codec.Reader) any {
	id := r.String()
	epoch := r.Uint()
	if r.Err() != nil {
		return r.Err()
	}
	s.mu.Lock()
	p := s.unpack(id)
	if !p.IsReleasedBy(node, epoch) {
		s.mu.Unlock()
		return nil
	}
	s.deleteSession(id)
	s.Delivered.EndAll(id, s.now())
	now := &Placement{Due: p.dueNext(true)}
	s.setPlacement(id, now)
	s.mu.Unlock()
	for _, d := range now.Due {
		if d.FailedOver { // otherwise the connection's node knows that the session has ended
			s.node.WillClaimed(d.Node, id, d.Epoch, true)
		}
	}
	return nil
}

// SessionsCommand starts the command of a node that has restored sessions from its store, of which
// the State does not know. The ClientIDs follow. The result is []uint64: for each ClientID, the
// epoch with which the session now belongs to the node, or 0 if another node has claimed the
// client.
func SessionsCommand() []byte { return command(kindSessions) }

func (s *State) applySessions(node string, r *codec.Reader) any {
	var epochs []uint64
	s.mu.Lock()
	defer s.mu.Unlock()
	for r.More() {
		id := r.String()
		if r.Err() != nil {
			return r.Err()
		}
		p := s.placement(id)
		if p == nil {
			p = new(Placement)
		}
		if p.Owner == node && (p.Node == node || p.Node == "") {
			epochs = append(epochs, p.Epoch)
			continue
		}
		if p.Node != "" || p.Owner != "" {
			epochs = append(epochs, 0)
			continue
		}
		s.epoch++
		s.setPlacement(id, &Placement{
			Owner: node, Epoch: s.epoch, MovedEpoch: s.epoch,
			Due: p.dueNext(true), // an earlier session has ended
		})
		epochs = append(epochs, s.epoch)
	}
	return epochs
}
