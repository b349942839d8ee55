package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/admission"
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
)

// ErrNotEmpty is shoal.ErrNotEmpty.
var ErrNotEmpty = errors.New("shoal: a backup can be restored only into an empty broker")

var errNoMemory = errors.New("shoal: the backup does not fit into the memory limit of this broker")

// Restore reads a backup, and adds its contents to the broker.
func (s *Service) Restore(ctx context.Context, r io.Reader,
	progress func(Summary),
) (Summary, error) {
	if !s.setRestoring(true) {
		return Summary{}, fmt.Errorf("%w: another backup is being restored", ErrNotEmpty)
	}
	defer s.setRestoring(false)
	c := new(contents)
	if err := s.checkEmpty(ctx, c); err != nil { // before a long upload, and again after it
		return Summary{}, err
	}
	f, err := c.read(r, progress, func() error {
		if s.b.IsOutOfMemory() {
			return errNoMemory
		}
		return ctx.Err()
	})
	if err != nil {
		return Summary{}, err
	}
	c.messages = nil
	c.assignGroupEntries()
	sessions := make([]engine.FailoverSession, len(c.sessions))
	for i, copied := range c.sessions {
		if sessions[i], err = s.b.ToStored(copied); err != nil {
			return Summary{}, fmt.Errorf("shoal: nothing was restored: %w", err)
		}
	}
	if err := errors.Join(s.checkEmpty(ctx, c), ctx.Err()); err != nil {
		return Summary{}, err
	}
	// It is of no use to stop halfway, so ctx counts no more.
	if err := s.apply(c, sessions, func() { f.report(false) }); err != nil {
		return Summary{}, fmt.Errorf("shoal: only a part of the backup was restored; begin again "+
			"with an empty broker: %w", err)
	}
	s.b.Logger().Info("a backup was restored", "began", f.Began, "sessions", f.Sessions,
		"messages", f.Messages, "retained", f.Retained, "bans", f.Bans)
	return f.Summary, nil
}

// setRestoring reports whether it has changed anything.
func (s *Service) setRestoring(to bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.restoring
	s.restoring = to
	return was != to
}

// checkEmpty returns an error if the broker has data, or a client of c is connected. The sessions
// of the program do not count, because it creates them when it starts.
func (s *Service) checkEmpty(ctx context.Context, c *contents) error {
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	sessions := len(slices.DeleteFunc(s.b.ClientIDs(true), engine.IsProgram))
	if retained, bans := s.b.RetainedStore().Len(), len(s.b.Bans()); sessions+retained+bans > 0 {
		return fmt.Errorf("%w: this one has %d persistent sessions, %d retained messages and %d bans; "+
			"start it without data, and keep clients away until the backup is restored",
			ErrNotEmpty, sessions, retained, bans)
	}
	for _, copied := range c.sessions {
		if _, exists := s.ownerOf(copied.ClientID); exists && !engine.IsProgram(copied.ClientID) {
			return fmt.Errorf("%w: the client %q is connected, and has a session in the backup; keep "+
				"clients away until the backup is restored", ErrNotEmpty, copied.ClientID)
		}
	}
	return nil
}

// assignGroupEntries leaves one copy of each message of a shared group, which the backup may have
// found in several places. A message that has no session goes to a member of its group, and is
// dropped if there is none. Copies that a member may have got at QoS 2 all stay.
func (c *contents) assignGroupEntries() {
	has := make(map[engine.GroupMessage]bool)
	isFirst := func(e *core.Entry) bool {
		key := engine.GroupMessage{ID: e.Msg.ID, Group: e.Share}
		first := !has[key]
		has[key] = true
		return first
	}
	members := make(map[string][]*engine.SessionCopy)
	for _, s := range c.sessions {
		for i := range s.Entries {
			if e := &s.Entries[i]; e.Share != "" && !engine.IsRedeliverable(e) {
				isFirst(e)
			}
		}
		for _, sub := range s.Subscriptions {
			if sub.QoS > 0 {
				members[sub.TopicFilter] = append(members[sub.TopicFilter], s)
			}
		}
	}
	for _, s := range c.sessions {
		s.Entries = slices.DeleteFunc(s.Entries, func(e core.Entry) bool {
			return e.Share != "" && engine.IsRedeliverable(&e) && !isFirst(&e)
		})
	}
	for i, e := range c.groupEntries {
		group := members[e.Share]
		if len(group) == 0 || !isFirst(&e) {
			continue
		}
		s := group[i%len(group)]
		isMember := func(sub engine.SubscriptionCopy) bool { return sub.TopicFilter == e.Share }
		sub := s.Subscriptions[slices.IndexFunc(s.Subscriptions, isMember)]
		s.Last++
		s.Entries = append(s.Entries, core.Entry{
			Msg: e.Msg, Share: e.Share, Seq: s.Last, QoS: min(max(e.Msg.QoS, e.QoS), sub.QoS),
			SubIDs: sub.IDs, Retain: e.Msg.Retain && sub.RetainAsPublished,
		})
	}
}

const (
	// A step has at most stepItems items, and ends after the one that exceeds stepBytes.
	stepItems = 1000
	stepBytes = 8 << 20
	// stepTimeout is how long a step may take.
	stepTimeout = 2 * time.Minute
)

// inSteps calls do for the items of a list, a few at a time, so that the store keeps up.
func inSteps[T any](life context.Context, list []T, size func(T) int, report func(),
	do func(context.Context, []T) error,
) error {
	for len(list) > 0 {
		n := 0
		for bytes := 0; n < min(len(list), stepItems) && bytes < stepBytes; n++ {
			bytes += size(list[n])
		}
		ctx, cancel := context.WithTimeout(life, stepTimeout)
		err := errors.Join(life.Err(), do(ctx, list[:n]))
		cancel()
		if err != nil {
			return err
		}
		list = list[n:]
		report()
	}
	return nil
}

// apply changes the broker. Retained messages follow the sessions, by which they find their
// tenants. Wills come last, so that their subscribers exist.
func (s *Service) apply(c *contents, sessions []engine.FailoverSession, report func()) error {
	life := s.b.Life()
	banSize := func(ban admission.Ban) int { return len(ban.ClientID + ban.Principal + ban.Reason) }
	if err := inSteps(life, c.bans, banSize, report, s.b.ImportBans); err != nil {
		return fmt.Errorf("bans: %w", err)
	}
	if err := inSteps(life, sessions, sessionSize, report, s.importSessions); err != nil {
		return fmt.Errorf("sessions: %w", err)
	}
	cost := (*core.Message).Cost
	if err := inSteps(life, c.retained, cost, report, s.b.ImportRetained); err != nil {
		return fmt.Errorf("retained messages: %w", err)
	}
	willSize := func(w engine.WillCopy) int { return len(w.Encoded) }
	if err := inSteps(life, c.wills, willSize, report, s.b.ImportWills); err != nil {
		return fmt.Errorf("wills: %w", err)
	}
	if s.cl != nil {
		s.node.PublishWills()
	}
	return nil
}

func sessionSize(s engine.FailoverSession) (size int) {
	for i := range s.Stored.Entries {
		size += s.Stored.Entries[i].Msg.Cost()
	}
	return size
}

// importSessions creates sessions. A client that connects meanwhile waits for its session.
func (s *Service) importSessions(ctx context.Context, list []engine.FailoverSession) error {
	var missing []engine.FailoverSession
	for _, in := range list {
		if node, exists := s.ownerOf(in.ClientID); exists && engine.IsProgram(in.ClientID) {
			if err := s.appendTo(ctx, node, in); err != nil {
				return err
			}
			continue
		}
		release, err := s.b.Sessions().Claim(in.ClientID, ctx.Done())
		if err != nil {
			return err
		}
		defer release() //nolint:gocritic,revive // all are held until the end
		if _, exists := s.ownerOf(in.ClientID); exists {
			return fmt.Errorf("the client %q has connected meanwhile", in.ClientID)
		}
		missing = append(missing, in)
	}
	if s.cl == nil {
		return s.b.ImportSessions(ctx, missing)
	}
	return s.node.ImportSessions(ctx, missing)
}

// appendTo gives the messages of a session of the program to the session that the program has
// created on a node since its start.
func (s *Service) appendTo(ctx context.Context, node string, in engine.FailoverSession) error {
	entries := slices.DeleteFunc(in.Stored.Entries, func(e core.Entry) bool {
		return e.State == core.Released
	})
	size := func(e core.Entry) int { return e.Msg.Cost() }
	send := func(ctx context.Context, some []core.Entry) error {
		_, err := s.ask(ctx, node, appendRequest(in.ClientID, some))
		return err
	}
	return inSteps(ctx, entries, size, func() {}, send)
}

func appendRequest(clientID string, entries []core.Entry) []byte {
	request := codec.AppendString(newRequest(askAppend, 0), clientID)
	for i := range entries {
		request = record.AppendEntry(request, &entries[i])
	}
	return request
}
