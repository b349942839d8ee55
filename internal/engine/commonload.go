package engine

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/fsm"
)

// How a node reads the sessions that it has inherited from a store that all nodes share. It first
// raises the Fence of a session's Space, and then reads the Space.

// goesOn reports whether this node is still the home of a session and has its latest state, so
// that the session need not be read.
func (n *clusterState) goesOn(s *session) bool {
	o := n.state.Owner(s.clientID)
	s.mu.Lock()
	defer s.mu.Unlock()
	return o != nil && o.Home == n.name() && fenceOf(o) == s.fence && s.phase.lives()
}

// loaded replaces the replicated state of a session, which has no messages, by what was read from
// the store. The client may have connected to a lost home after the last change that the store has.
func loaded(in *inherited, kept *fsm.Session) {
	if in.Served > kept.Epoch && !kept.HasEnded() {
		kept.Away = 0
	}
	if kept.Away == 0 {
		kept.Doubt = kept.Top
	}
	if in.Kept != nil {
		kept.Noted = in.Kept.Noted
	}
	in.Kept = kept
}

// loaders is the number of sessions that are read at the same time.
const loaders = 32

// loadInherited reads the sessions of an adoption from the store. It removes from the list those
// that are not in the store, because their first CONNECT was never answered, and those that this
// node already has.
func (h commonHomes) loadInherited(a *adoption) {
	n, began := h.n, time.Now()
	// kept for canNotRead, since loadOne replaces it
	agreed := make([]*fsm.Session, len(a.sessions))
	for i := range a.sessions {
		agreed[i] = a.sessions[i].Kept
	}
	failed := func() {
		if n.hasWaited(began) {
			n.adoptions.canNotRead(agreed)
		}
	}
	defer n.adoptions.canRead()
	made := make([]bool, len(a.sessions))
	next := make(chan int)
	var wg sync.WaitGroup
	for range min(loaders, len(a.sessions)) {
		wg.Go(func() {
			for i := range next {
				made[i] = n.loadOne(&a.sessions[i], failed)
			}
		})
	}
	for i := range a.sessions {
		next <- i
	}
	close(next)
	wg.Wait()
	var list []inherited
	for i := range a.sessions {
		if made[i] {
			list = append(list, a.sessions[i])
		}
	}
	a.sessions = list
}

// loadPatiently reads one session. It gives up when the store has not sent anything for
// storePatience. A session with many messages may take longer over a slow link. Nobody should wait
// for that, so it calls late after each record.
func (n *clusterNode) loadPatiently(in *inherited, late func()) (*fsm.Session, error) {
	ctx, cancel := context.WithCancel(n.life)
	defer cancel()
	silent := time.AfterFunc(storePatience, cancel)
	defer silent.Stop()
	return n.loadStored(ctx, in.ClientID, fenceOf(&in.Owner), func() {
		silent.Reset(storePatience)
		late()
	})
}

// loadOne reads one session. It repeats this until the store answers, or the session no longer
// belongs to this node. It calls failed after each attempt that fails.
func (n *clusterNode) loadOne(in *inherited, failed func()) bool {
	if s := n.b.sessions.get(in.ClientID); s != nil && n.goesOn(s) {
		return false
	}
	for began, said := time.Now(), false; ; said = true {
		if n.life.Err() != nil || fenceOf(n.state.Owner(in.ClientID)) != fenceOf(&in.Owner) {
			return false
		}
		kept, err := n.loadPatiently(in, failed)
		switch {
		case errors.Is(err, errTakenOver) && time.Since(began) > staleLimit:
			// Usually the replicated log says much earlier that this node was given up. Until then,
			// the messages that are held for the session must not be acknowledged.
			return false
		case err == nil && kept == nil:
			n.sessionEnded(in.ClientID, 0)
			return false
		case err == nil:
			loaded(in, kept)
			return true
		}
		failed()
		if !said {
			n.log.Error("cannot read a session from the store; retrying",
				"client_id", in.ClientID, "error", err)
		}
		sleep(n.life, storeRetry)
	}
}

// load reads a session whose home is this node but which is only in the store, because the CONNECT
// that was to move it here has timed out.
func (h commonHomes) load(ctx context.Context, in *inherited) (bool, error) {
	// the session may have ended here
	if err := h.n.b.flushStore(ctx); err != nil {
		return false, h.storeAway(err)
	}
	kept, err := h.n.loadStored(ctx, in.ClientID, fenceOf(&in.Owner), func() {})
	switch {
	case errors.Is(err, errTakenOver) || (err == nil && kept == nil):
		return false, nil
	case err != nil:
		return false, h.storeAway(err)
	}
	loaded(in, kept)
	return true, nil
}
