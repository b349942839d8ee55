package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// This file has what a restore does about the sessions, retained messages and bans of a broker that
// is not empty.

// persistentClients returns the ClientIDs of the persistent sessions, but not those of the
// application, which creates them when it starts.
func (s *Service) persistentClients() []string {
	return slices.DeleteFunc(s.b.ClientIDs(true), naming.IsReserved)
}

// deletesAtOnce is how many sessions are deleted concurrently.
const deletesAtOnce = 64

// empty deletes the persistent sessions and all others with a ClientID of the backup. Then it
// deletes the retained messages, among which may be their wills, and the bans. It adds to gone
// those that the backup does not have.
func (s *Service) empty(in *inspect.Inspector, c *contents, gone *names) error {
	ctx := s.b.Life()
	restored := make(map[string]bool)
	clients := s.persistentClients()
	for _, t := range c.sessions {
		restored[t.ClientID] = true
		if _, exists := s.ownerOf(t.ClientID); exists && !naming.IsReserved(t.ClientID) {
			clients = append(clients, t.ClientID)
		}
	}
	slices.Sort(clients)
	for ids := range slices.Chunk(slices.Compact(clients), deletesAtOnce) {
		results := make([]error, len(ids))
		var wg sync.WaitGroup
		for i, id := range ids {
			if !restored[id] {
				gone.add(nounSession, id)
			}
			wg.Go(func() { results[i] = s.deleteSession(ctx, in, id, restored[id]) })
		}
		wg.Wait()
		if err := errors.Join(results...); err != nil {
			return err
		}
	}
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	clear(restored)
	for _, m := range c.retained {
		restored[m.TopicName] = true
	}
	var topics []string
	for _, m := range s.b.RetainedStore().All {
		topics = append(topics, m.TopicName)
		if !restored[m.TopicName] {
			gone.add(nounRetained, m.TopicName)
		}
	}
	for some := range slices.Chunk(topics, stepItems) {
		if _, err := s.b.DeleteRetained(ctx, some); err != nil {
			return err
		}
	}
	whom := func(b bans.Ban) string {
		return fmt.Sprintf("%q %q %v", b.ClientID, b.Principal, b.Address)
	}
	clear(restored)
	for _, ban := range c.bans {
		restored[whom(ban)] = true
	}
	for _, ban := range s.b.Bans().InEffect() {
		if _, err := s.b.Bans().Change(ctx, ban, true); err != nil {
			return err
		}
		if !restored[whom(ban)] {
			gone.add(nounBan, "")
		}
	}
	return s.catchUp(ctx)
}

// deleteSession deletes a session. With await, it returns when its ClientID is free.
func (s *Service) deleteSession(ctx context.Context, in *inspect.Inspector, id string, await bool,
) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	err := in.DeleteSession(ctx, id)
	// A move that its client has abandoned keeps the session for longer than DeleteSession waits.
	for isUnanswered(err) && syncx.Sleep(ctx, retryInterval) {
		err = in.DeleteSession(ctx, id)
	}
	if err != nil && !errors.Is(err, errs.ErrNoSession) {
		return fmt.Errorf("session %q: %w", id, err)
	}
	for {
		if _, exists := s.ownerOf(id); !exists || !await {
			return nil
		}
		if !syncx.Sleep(ctx, retryInterval) {
			return fmt.Errorf("the client %q has connected meanwhile", id)
		}
	}
}

func isUnanswered(err error) bool {
	_, is := errors.AsType[*inspect.UnansweredError](err)
	return is
}

// leaveOutExisting removes from c the sessions and wills of clients that have a session here.
func (s *Service) leaveOutExisting(c *contents) {
	exists := func(id string) bool {
		_, ok := s.ownerOf(id)
		return ok && !naming.IsReserved(id)
	}
	var left names
	c.sessions = slices.DeleteFunc(c.sessions, func(t *target) bool {
		if !exists(t.ClientID) {
			return false
		}
		left.add(nounSession, t.ClientID)
		return true
	})
	c.wills = slices.DeleteFunc(c.wills, func(w engine.WillCopy) bool { return exists(w.ClientID) })
	if text := left.String(); text != "" {
		s.b.Logger().Warn("sessions are not restored, and their messages neither, because their "+
			"clients have new ones", "sessions", text)
	}
}
