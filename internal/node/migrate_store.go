package node

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// importSessions imports the sessions of a store that this node had for itself; see
// Broker.SessionsToImport. It tries until it succeeds, ctx ends or the attempt is outdated.
func (j joinAttempt) importSessions(ctx context.Context) error {
	for logged := false; ; logged = true {
		err := j.importOnce(ctx)
		if err == nil || ctx.Err() != nil || j.isOutdated() {
			return err
		}
		if !logged {
			j.n.Log().Error("cannot import the sessions in this node's store, and serves no "+
				"clients; retrying. To start without them, remove WithStorage",
				"node", j.n.Name(), "error", err)
		}
		j.n.Sleep(time.Second)
	}
}

// partialCopyDelay is how long a node waits before it imports a session that may be a partial copy.
const partialCopyDelay = 2 * time.Second

// importOnce imports the complete sessions first. When a node of the first release restored a
// session after a failover, it wrote only later changes to its store, so another node may have the
// copy with the subscriptions.
func (j joinAttempt) importOnce(ctx context.Context) error {
	complete, err := j.n.b.SessionsToImport(ctx)
	if complete == nil {
		return err
	}
	partial := make(map[string]*fsm.Session)
	for id, s := range complete {
		if s.Subscriptions.Len() == 0 && len(s.Received) == 0 {
			partial[id] = s
			delete(complete, id)
		}
	}
	if err := j.importMissing(ctx, complete); err != nil {
		return err
	}
	for id := range partial {
		if !j.n.State().HasSession(id) {
			j.n.Sleep(partialCopyDelay)
			break
		}
	}
	if err := j.importMissing(ctx, partial); err != nil {
		return err
	}
	return j.n.b.MarkImported(ctx)
}

// importMissing imports those of the sessions that the cluster does not have.
func (j joinAttempt) importMissing(ctx context.Context, stored map[string]*fsm.Session) error {
	n := j.n
	var ids []string
	for id := range stored {
		// Other nodes may serve already. One that asks for the session waits until it is here.
		release, err := n.b.Sessions().Claim(id, ctx.Done())
		if err != nil {
			return err
		}
		defer release() //nolint:gocritic,revive // all are held until the end
		if !n.State().HasSession(id) || (n.State().IsOwner(n.Name(), id) &&
			!n.b.Sessions().Has(id)) { // or an earlier attempt has claimed it
			ids = append(ids, id)
		}
	}
	own, err := j.claimSessions(ctx, ids)
	if err != nil {
		return err
	}
	timed := n.HasLevel(core.TimedLevel)
	for i := range own {
		own[i].Stored = stored[own[i].ClientID]
		for _, e := range own[i].Stored.Entries {
			e.Msg.SetTimed(timed && e.Msg.IsTimed()) // a single broker may have written the store
		}
	}
	count, err := j.restoreClaimed(ctx, own)
	if err != nil {
		return err
	}
	if count > 0 {
		n.Log().Info("sessions imported from this node's store", "node", n.Name(), "sessions", count)
	}
	return nil
}
