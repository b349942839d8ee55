package node

import (
	"context"
	"fmt"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/operate/backup"
	"github.com/shoalmq/shoal/internal/state/fsm"
)

var _ backup.Node = (*clusterNode)(nil)

// OwnSession implements backup.Node.
func (n *clusterNode) OwnSession(ctx context.Context, id string) (*engine.Session, bool, error) {
	if err := n.awaitRestored(ctx, id); err != nil {
		return nil, false, err
	}
	s := n.b.Sessions().Wake(id)
	if s == nil && n.State().Stored(n.Name(), id) != nil {
		// It has just ended, or the CONNECT that was to move it here was cancelled.
		release, err := n.b.Sessions().Claim(ctx, id)
		if err != nil {
			return nil, false, err
		}
		defer release()
		s, err = n.currentSession(ctx, id, false)
		if err != nil {
			return nil, false, err
		}
	}
	// A session that is not here may have moved away, or be about to arrive.
	if p := n.State().Placement(id); p == nil || p.Owner != n.Name() || !n.Serving() ||
		s == nil && (n.b.Sessions().Has(id) || n.State().Stored(n.Name(), id) != nil) {
		return nil, false, nil
	}
	return s, true, nil
}

// ImportSessions implements backup.Node. It restores the sessions as a cold start does.
func (n *clusterNode) ImportSessions(ctx context.Context, list []engine.FailoverSession) error {
	j := joinAttempt{n, n.JoinIndex()}
	ids := make([]string, len(list))
	for i := range list {
		ids[i] = list[i].ClientID
	}
	own, err := j.claimSessions(ctx, ids)
	if err != nil {
		return err
	}
	stored := make(map[string]*fsm.Session, len(list))
	for i := range list {
		stored[list[i].ClientID] = list[i].Stored
	}
	for i := range own {
		own[i].Stored = stored[own[i].ClientID]
	}
	if err := j.runColdStart(ctx, own, true); err != nil {
		return err
	}
	for i := range own {
		if s := n.b.Sessions().Wake(own[i].ClientID); s != nil {
			s.StoreImported()
		}
	}
	err = n.b.FlushStore(ctx)
	switch {
	case j.isOutdated():
		return membership.ErrEvicted
	case err == nil && len(own) < len(list):
		return fmt.Errorf("%d clients of the backup have connected meanwhile", len(list)-len(own))
	}
	return err
}

// PublishWills implements backup.Node.
func (n *clusterNode) PublishWills() { n.publishPendingWills() }
