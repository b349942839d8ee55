package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/topics"
)

// This file has the steps of a backup and of a restore that read or change the broker. Package
// backup describes their order.

// WillCopy is a will that has not been published or cancelled.
type WillCopy struct {
	ClientID string
	Encoded  []byte // see EncodeWill
}

// Check returns an error if the will cannot be decoded or published.
func (w *WillCopy) Check() error {
	m, err := sessionkv.DecodeWill(w.Encoded)
	if err == nil && m.QoS > 2 {
		err = errors.New("the will has no valid QoS")
	}
	return errors.Join(err, topics.ValidateName(m.TopicName))
}

// Copy returns a copy of the session, and the Session for CopyMore. ok is false if this node does
// not have all of it.
func (s *Session) Copy() (c *fsm.SessionCopy, from *Session, ok bool) {
	// The broadcasts that an earlier Session has missed may have left the list.
	from = s.lockLive()
	if from == nil {
		from = s
		from.lock()
	}
	defer from.unlock()
	c, ok = from.copy()
	return c, from, ok
}

// copy is Copy for a caller that holds s.mu.
func (s *Session) copy() (c *fsm.SessionCopy, ok bool) {
	if s.phase.Collects() || s.isAtAnotherNode() {
		return nil, false
	}
	if s.expiry == 0 || s.phase == PhaseEnded {
		return fsm.CopyOf(s.clientID, 0, &s.queue.Session), true
	}
	c = fsm.CopyOf(s.clientID, s.expiry, &s.queue.Session)
	c.DisconnectedAt, c.Creator = s.disconnectedUnix(), s.creator.get()
	if s.lags() {
		c.AddMissed(s.missedEntries())
	}
	for sub := range s.subs.All() {
		c.Subscriptions = append(c.Subscriptions, fsm.CopiedSubscription{
			Subscription: sub.stored().Subscription, IDs: sub.ids(),
			RetainedPending: sub.retainedPending, Cursor: sub.cursor().Clone(),
		})
	}
	return c, true
}

// CopyMore replaces the Entries of a copy by the next page; see fsm.CopyPage.End. For ok, see
// Copy.
func (s *Session) CopyMore(ctx context.Context, c *fsm.SessionCopy,
) (reserved []core.Entry, ok bool, err error) {
	page := c.NextPage(core.Size{Len: sweeps.PageLen, Bytes: sweeps.PageBytes})
	err = s.eachEntry(ctx, c.After, page.Add)
	s.lock()
	defer s.unlock()
	if s.phase.Collects() || s.isAtAnotherNode() || errors.Is(err, ErrNotOwner) {
		if !c.MayMove() {
			return nil, true, fmt.Errorf("the session %q has moved while its queue was copied", s.clientID)
		}
		return nil, false, nil
	}
	return page.End(&s.queue.Session), true, err
}

// ClientIDs returns the ClientIDs of all sessions, in a cluster those of all nodes. With
// persistent, it leaves out the sessions that end with their connections.
func (b *Broker) ClientIDs(persistent bool) (ids []string) {
	if b.cluster != nil {
		return b.cluster.State().ClientIDs(persistent)
	}
	for id := range b.sessions.records.From("") {
		lasts := true
		if s := b.sessions.liveSession(id); s != nil && persistent {
			s.Visit(func() { lasts = s.expiry > 0 && s.exists() })
		}
		if lasts {
			ids = append(ids, id)
		}
	}
	return ids
}

// CopyWills returns the last will of each client that has one, in a cluster those of all nodes.
func (b *Broker) CopyWills() (list []WillCopy) {
	if cl := b.cluster; cl != nil {
		for _, id := range cl.State().ClientsWithWills() {
			if encoded := cl.State().LastWill(id); encoded != nil {
				list = append(list, WillCopy{id, encoded})
			}
		}
		return list
	}
	for _, s := range b.sessions.allLive() {
		s.lock()
		if w := s.will; w != nil {
			w.mu.Lock()
			if !w.done {
				list = append(list, WillCopy{s.clientID, EncodeWill(w, s.expiry)})
			}
			w.mu.Unlock()
		}
		s.unlock()
	}
	return list
}

// withdrawalWatchers are told of each message of a shared group that leaves a session because
// another member has it.
type withdrawalWatchers struct {
	mu   sync.RWMutex
	list []*func(*core.Entry)
}

// WatchWithdrawals calls fn for each such message until stop is called. fn is called with the lock
// of the session held, and must neither block nor keep the Entry.
func (b *Broker) WatchWithdrawals(fn func(*core.Entry)) (stop func()) {
	w := &b.withdrawals
	w.mu.Lock()
	defer w.mu.Unlock()
	w.list = append(w.list, &fn)
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.list = slices.DeleteFunc(w.list, func(f *func(*core.Entry)) bool { return f == &fn })
	}
}

func (w *withdrawalWatchers) notify(e *core.Entry) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	for _, fn := range w.list {
		(*fn)(e)
	}
}

// Life returns a context that ends when the broker has drained. It is valid after Start.
func (b *Broker) Life() context.Context { return b.life }

// IsOutOfMemory reports whether the process is near the limit of WithMemoryLimit.
func (b *Broker) IsOutOfMemory() bool { return b.memory.Over() }

// MemoryLimit returns the memory limit in force, or 0 if there is none.
func (b *Broker) MemoryLimit() int64 { return b.memory.Limit() }

// HasPagedStore reports whether any queue can leave memory.
func (b *Broker) HasPagedStore() bool { return b.pager != nil }

// PagesQueues reports whether the queues of offline clients leave memory.
func (b *Broker) PagesQueues() bool {
	return b.pager != nil && b.pager.store.Pages() && !b.RestoresWhole("")
}

// MayShareBody reports whether an imported entry may refer to a stored body; see sharesBody.
func (b *Broker) MayShareBody(m *core.Message) bool {
	return b.cluster == nil && b.pager != nil && len(m.Payload) >= sessionkv.ShareFrom &&
		m.ID.Origin > storedWillOrigin
}

// Node returns the part of the broker that acts for the cluster.
func (cl *Cluster) Node() Node { return cl.node }

// ToStored converts a copy, without its entries, for ImportSessions. It fails if the Capabilities
// of this broker do not allow one of the subscriptions.
func (b *Broker) ToStored(c *fsm.SessionCopy) (*fsm.Session, error) {
	now := b.Now().Add(time.Second - 1).Unix() // rounded up, as in disconnectedUnix
	stored := &fsm.Session{
		Expiry: c.Expiry, DisconnectedAt: min(c.DisconnectedAt, now), Top: c.Last,
	}
	stored.SetCreator(c.Creator)
	for i := range c.Subscriptions {
		copied := &c.Subscriptions[i]
		sub, err := b.parseSubscription(c.ClientID, &copied.Subscription, copied.IDs)
		if err != nil {
			return nil, fmt.Errorf("this broker does not allow the subscription %q of %q: %w",
				copied.TopicFilter, c.ClientID, err)
		}
		sub.retainedPending = copied.RetainedPending
		sub.setCursor(copied.Cursor)
		stored.SetSubscription(sub.filter, AppendSubscription(nil, sub))
	}
	for _, id := range c.Received {
		stored.SetReceived(id, true)
	}
	return stored, nil
}

// ImportSessions creates sessions without subscriptions and expiry on a broker without a cluster,
// and returns when they are stored. The caller holds their ClientIDs, which have no sessions; see
// Sessions.Claim.
func (b *Broker) ImportSessions(ctx context.Context, list []FailoverSession) error {
	for i := range list {
		b.importSession(list[i].ClientID, list[i].Stored)
	}
	return b.FlushStore(ctx)
}

func (b *Broker) importSession(id string, stored *fsm.Session) {
	s := b.newSession(id)
	s.setCreator(stored.Creator())
	s.disconnectedAt = b.Nano()
	s.restoreExpiry(stored)
	for _, e := range stored.Entries {
		s.queue.Resume(e)
	}
	s.queue.Skip(stored.Top)
	for packetID := range stored.Received {
		s.queue.ResumeReceived(packetID)
	}
	s.Visit(s.countInQuota)
	b.sessions.put(s)
	s.Visit(s.storeOnConnect)
}

// ImportSubscriptions gives an imported session the subscriptions of stored.
func (s *Session) ImportSubscriptions(stored *fsm.Session) error {
	for _, encoded := range stored.Subscriptions.All() {
		sub, err := s.b.readSubscription(s.clientID, codec.NewReader(encoded))
		if err == nil && sub != nil {
			sub.s = s
			_, err = s.subscribe(sub, decision{})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// StoreImported stores the whole of a session that a node of a cluster has just created.
func (s *Session) StoreImported() {
	s.lock()
	defer s.unlock()
	if s.phase.Lives() {
		s.b.journal.Replace(s)
		s.Replaced()
	}
}

// ImportEntries adds unsent entries to an imported session, whatever its limits. They keep their
// numbers, from which their packet identifiers follow. Later entries get numbers after last. A
// session that was deleted meanwhile takes none.
func (s *Session) ImportEntries(entries []core.Entry, last uint64) error {
	s.lock()
	defer s.unlock()
	switch {
	case s.phase == PhaseEnded:
		return nil
	case s.phase != PhaseOwned || s.place.wasOffered() || s.place.IsOutdated():
		return fmt.Errorf("the client %q has connected meanwhile", s.clientID)
	}
	for _, e := range entries {
		s.queue.Skip(e.Seq - 1)
		s.queue.PushUnlimited(e)
	}
	s.queue.Skip(last)
	s.stream().noteOpening()
	return nil
}

// ImportExpiry gives an imported session its Session Expiry Interval, unless its client has
// returned.
func (s *Session) ImportExpiry(expiry uint32) {
	s.lock()
	defer s.unlock()
	if s.phase == PhaseOwned && s.conn == nil {
		s.expiry = expiry
		s.LogMeta()
		s.startExpiry(max(s.remainingExpiry(), 0))
		s.system.review()
	}
}

// Append adds messages to the queue of the session, whatever its limits. A full queue may exceed
// them, and its backup must be restored whole.
func (s *Session) Append(entries []core.Entry) error {
	if q := s.stream(); q != nil {
		return q.restore(entries)
	}
	s.lock()
	defer s.unlock()
	for _, e := range entries {
		if err := s.appendEntry(e, 0); err != nil {
			return err
		}
	}
	return nil
}

// appendEntry gives an entry a number that is greater than after. The caller holds s.mu.
func (s *Session) appendEntry(e core.Entry, after uint64) error {
	if s.phase != PhaseOwned {
		return fmt.Errorf("the session %q takes no more messages", s.clientID)
	}
	e.SharesBody = false
	s.queue.Skip(after)
	s.queue.PushUnlimited(e)
	s.mark(dueSend)
	return nil
}

// ImportCursors follows the last Append. It gives the session the cursors of a copy, which has no
// entries.
func (s *Session) ImportCursors(c *fsm.SessionCopy) error {
	if q := s.stream(); q != nil {
		return q.restoreCursors(c)
	}
	return s.importCursors(c, "")
}

// importCursors also imports the subscription with the filter always if that has no cursor.
func (s *Session) importCursors(c *fsm.SessionCopy, always string) error {
	for _, copied := range c.Subscriptions {
		if copied.Cursor == nil && copied.TopicFilter != always {
			continue
		}
		sub := newSubscription(copied.TopicFilter, copied.QoS, nil)
		sub.s = s
		if _, err := s.subscribe(sub, decision{}); err != nil {
			return err
		}
		if err := s.PutCursor(sub.filter, copied.Cursor, nil); err != nil {
			return err
		}
	}
	return nil
}

// ImportWill adds a will to a broker without a cluster, as that of a connection which a crash has
// ended. PublishImportedWills must follow.
func (b *Broker) ImportWill(ctx context.Context, copied WillCopy) error {
	release, err := b.sessions.Claim(ctx, copied.ClientID)
	if err != nil {
		return err
	}
	defer release()
	s := b.sessions.Wake(copied.ClientID)
	var disconnectedAt int64
	if s != nil {
		s.Visit(func() { disconnectedAt = s.disconnectedUnix() })
		if disconnectedAt == 0 {
			return nil // the client is back
		}
	}
	w, err := b.RestoreWill(copied.ClientID, 0, copied.Encoded, disconnectedAt)
	if err != nil {
		return err
	}
	if s == nil || s.HasEnded() || w.remaining() == 0 {
		b.wills.addPending(w)
		return nil
	}
	b.journal.steps().StoreWill(ctx, s, w, ack.DurabilityMemory)
	s.Visit(func() { s.will = w })
	b.wills.mu.Lock()
	defer b.wills.mu.Unlock()
	b.wills.imported = append(b.wills.imported, w)
	return nil
}

// PublishImportedWills publishes the wills of ImportWill on a broker without a cluster, or starts
// their delays. It returns when the store has the result.
func (b *Broker) PublishImportedWills(ctx context.Context) error {
	b.wills.mu.Lock()
	delayed := b.wills.imported
	b.wills.imported = nil
	b.wills.mu.Unlock()
	for _, w := range delayed {
		w.ConnectionEnded(false)
	}
	b.publishRestored()
	return b.FlushStore(ctx)
}
