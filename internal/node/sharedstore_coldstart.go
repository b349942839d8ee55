package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/persist"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/kv"
)

const (
	// The restorer waits for the replicated log after restoredAtOnce sessions or records, and
	// before the records that it has proposed exceed restoredBytesAtOnce.
	restoredAtOnce      = 1000
	restoredBytesAtOnce = 16 << 20
)

// A cold start is the start of a new cluster whose shared store has the data of an earlier one: all
// nodes were restarted, and their replicated log was only in memory, or its disks are gone.
//
// The replicated log chooses one node, the restorer. Before any node serves clients, the restorer
// has the members create the sessions of the store (sharedstore_spread.go), waits until all nodes
// know their routes, and proposes the wills, retained messages, bans and tables.
//
// The epochs of the new cluster must be greater than those of the old one, since Fences have them.
// So the store counts the clusters. This number, the generation, is the upper part of each epoch.
// The cluster gets it with the lease of the store (sharedstore_lease.go).

// isColdStart reports whether the cluster has not restored all data of its shared store yet.
func (p sharedPlacement) isColdStart() bool { return !p.n.State().Store().Restored }

// begin returns when the data of the store is in the replicated state. It repeats what
// fails until ctx ends, or until the attempt is outdated.
func (sharedPlacement) begin(ctx context.Context, j joinAttempt) error {
	n := j.n
	for logged := false; ; {
		c, err := j.proposeStoreChange(ctx, fsm.StoreAsk, 0)
		switch {
		case err != nil: // ask again
		case c.Restored:
			syncx.Notify(n.storeLease.wake)
			return n.AwaitStoreLease(ctx)
		case c.Restorer == "":
			if generation := n.storeLease.generation(); generation != 0 {
				_, err = j.proposeStoreChange(ctx, fsm.StoreBegin, generation)
				if err == nil {
					continue
				}
			}
		case c.Restorer == n.Name():
			err = j.restoreAll(ctx)
			if err == nil {
				_, err = j.proposeStoreChange(ctx, fsm.StoreDone, 0)
			}
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case j.isOutdated():
			return membership.ErrEvicted
		case err != nil && !errors.Is(err, errs.ErrResultUnknown) && !logged:
			n.Log().Error("cannot read the data in the store; retrying",
				"node", n.Name(), "error", err)
			logged = true
		}
		syncx.Sleep(ctx, persist.CanaryStartInterval)
	}
}

func (j joinAttempt) proposeStoreChange(ctx context.Context, change fsm.StoreChange,
	number uint64,
) (fsm.Store, error) {
	result, err := j.propose(ctx, fsm.StoreCommand(change, number))
	if err != nil {
		return fsm.Store{}, err
	}
	c, ok := result.(fsm.Store)
	if !ok {
		return fsm.Store{}, asError(result)
	}
	return c, nil
}

// restoreAll restores everything that is in the store.
func (j joinAttempt) restoreAll(ctx context.Context) error {
	n := j.n
	began := time.Now()
	if err := n.Mirror().ExcludeEarlierClusters(ctx); err != nil {
		return fmt.Errorf("shoal: exclude the earlier cluster: %w", err)
	}
	// The tables have the correction of the clock, by which sessions and messages expire.
	if err := j.restoreTables(ctx); err != nil {
		return fmt.Errorf("shoal: restore tables: %w", err)
	}
	// The delivery locks come next, because a session must know its own before it redelivers
	// messages.
	if _, err := j.restoreSpace(ctx, kv.SpaceDeliveryLocks, func(r *codec.Reader) []byte {
		return fsm.RestoreLockCommand(fsm.ReadLock(r).Append(nil))
	}); err != nil {
		return fmt.Errorf("shoal: restore delivery locks: %w", err)
	}
	if err := adoptSessions(ctx, n.SharedWriter().Store(), n.b.HasPagedStore()); err != nil {
		return fmt.Errorf("shoal: adopt the sessions of a single broker: %w", err)
	}
	sessions, err := j.restoreSessions(ctx)
	if err != nil {
		return fmt.Errorf("shoal: restore sessions: %w", err)
	}
	if err := j.announceRoutes(); err != nil {
		return fmt.Errorf("shoal: announce the restored subscriptions: %w", err)
	}
	if migrated := n.migration.wills.Load(); migrated != nil {
		for _, cmd := range *migrated {
			if _, err := j.propose(ctx, cmd); err != nil {
				return fmt.Errorf("shoal: restore wills: %w", err)
			}
		}
	}
	wills, err := j.restoreSpace(ctx, kv.SpaceClientWills, func(r *codec.Reader) []byte {
		return fsm.WillsCommand(r.Rest())
	})
	if err != nil {
		return fmt.Errorf("shoal: restore wills: %w", err)
	}
	messages, err := j.restoreSpace(ctx, kv.SpaceRetained, func(r *codec.Reader) []byte {
		m := record.ReadMessage(r)
		if r.Err() != nil || m.Expired(n.b.Nano()) {
			return nil
		}
		// The new cluster does not know the exchange with the publisher. Otherwise the next one
		// with the same packet identifier would count as its duplicate.
		m.Origin = nil
		return record.AppendMessage(fsm.RetainCommand(), m)
	})
	if err != nil {
		return fmt.Errorf("shoal: restore retained messages: %w", err)
	}
	banCount, err := j.restoreSpace(ctx, kv.SpaceBans, func(r *codec.Reader) []byte {
		ban := bans.Read(r)
		if r.Err() != nil {
			return nil
		}
		return bans.Command(ban, false, time.Now())
	})
	if err != nil {
		return fmt.Errorf("shoal: restore bans: %w", err)
	}
	n.Log().Info("the new cluster starts with the data in the store",
		"sessions", sessions, "wills", wills, "retained", messages, "bans", banCount, "took",
		time.Since(began).Round(time.Millisecond))
	return nil
}

// restoreTables proposes the records of the tables.
func (j joinAttempt) restoreTables(ctx context.Context) error {
	_, err := j.restoreSpace(ctx, kv.SpaceTables, func(r *codec.Reader) []byte {
		return table.AppendRestore(fsm.TableCommand(), table.ReadRecord(r))
	})
	return err
}

// runColdStart creates the sessions of an earlier cluster, or imported ones, in a failover.
func (j joinAttempt) runColdStart(ctx context.Context, own []engine.FailoverSession, imported bool,
) error {
	n := j.n
	if err := j.ifMember(func() {
		n.failovers.add(&failover{
			index: n.AppliedIndex(), failed: n.Name(), sessions: own, term: n.Term(),
			coldStart: true, imported: imported,
		})
	}); err != nil {
		return err
	}
	return n.failovers.Await(ctx)
}

// restoreClaimed creates and replicates the sessions that claimSessions has returned.
func (j joinAttempt) restoreClaimed(ctx context.Context, own []engine.FailoverSession) (count int,
	err error,
) {
	n := j.n
	if err := j.runColdStart(ctx, own, false); err != nil {
		return 0, err
	}
	// If this node fails, a successor must not find the old exchanges in the store.
	if err := n.b.FlushStore(ctx); err != nil {
		return 0, err
	}
	for some := range slices.Chunk(own, restoredAtOnce) {
		if j.isOutdated() {
			return 0, membership.ErrEvicted
		}
		for i := range some {
			if s := n.b.Sessions().Wake(some[i].ClientID); s != nil && n.replicateRestored(s) {
				count++
			}
		}
		if err := n.b.FlushStore(ctx); err != nil {
			return 0, err
		}
	}
	return count, nil
}

// restoreSessions gives an owner to all sessions in the store that have none.
func (j joinAttempt) restoreSessions(ctx context.Context) (count int, err error) {
	n := j.n
	seen := make(map[string]struct{})
	var ids []string
	err = n.SharedWriter().Store().Spaces(ctx, kv.SessionPrefix, func(space string) error {
		id := space[len(kv.SessionPrefix):]
		if _, twice := seen[id]; !twice {
			seen[id] = struct{}{}
			ids = append(ids, id)
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	return j.spreadSessions(ctx, ids)
}

// claimSessions makes this node the owner of those sessions that have none, and returns all that
// it owns then, without their contents.
func (j joinAttempt) claimSessions(ctx context.Context, ids []string) (own []engine.FailoverSession,
	err error,
) {
	n := j.n
	for some := range slices.Chunk(ids, restoredAtOnce) {
		cmd := fsm.SessionsCommand()
		for _, id := range some {
			cmd = codec.AppendString(cmd, id)
		}
		result, err := j.propose(ctx, cmd)
		if err != nil {
			return nil, err
		}
		if _, ok := result.([]uint64); !ok {
			return nil, asError(result)
		}
		for _, id := range some {
			if o := n.State().Placement(id); o != nil && o.Owner == n.Name() {
				own = append(own, engine.FailoverSession{
					ClientID: id, Placement: *o,
					Stored: new(fsm.Session),
				})
			}
		}
	}
	return own, nil
}

// replicateRestored tells the replicated log that a session exists. It returns false if the
// session has ended since it was restored.
func (n *clusterNode) replicateRestored(s *engine.Session) (lives bool) {
	s.VisitLive(func(s *engine.Session) {
		lives = s.Phase() == engine.PhaseOwned
		if lives {
			n.logStore.Replace(s)
			s.Replaced()
		}
	})
	return lives
}

// restoreSpace proposes a command for each record of a Space, and returns when all are applied.
func (j joinAttempt) restoreSpace(ctx context.Context, space string,
	command func(r *codec.Reader) []byte,
) (count int, err error) {
	n := j.n
	results := make(chan error, restoredAtOnce)
	outstanding, size := 0, 0
	wait := func() {
		for size = 0; outstanding > 0; outstanding-- {
			if e := <-results; e != nil && !errors.Is(e, errs.ErrResultUnknown) {
				err = errors.Join(err, e)
			}
		}
	}
	scanned := n.SharedWriter().Store().Scan(ctx, space, nil, func(key, value []byte) error {
		if space == kv.SpaceBans && string(key) == kv.StopKey { // a single broker has left it
			return nil
		}
		r, e := record.Open(append([]byte(nil), value...))
		var cmd []byte
		if e == nil {
			cmd = command(r)
			e = r.Err()
		}
		if e != nil { // otherwise the new cluster would never serve clients
			n.Log().Error("a record in the store is damaged, and is ignored", "space", space,
				"key", strconv.Quote(string(key)), "error", e)
			return nil
		}
		if cmd == nil {
			return nil
		}
		if outstanding == restoredAtOnce || size+len(cmd) > restoredBytesAtOnce {
			wait()
		}
		count++
		outstanding++
		size += len(cmd)
		j.proposeAsync(cmd, func(_ any, err error) { results <- err })
		return err
	})
	wait()
	return count, errors.Join(scanned, err)
}
