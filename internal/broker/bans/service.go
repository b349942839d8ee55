// Package bans keeps clients, users and networks out of a broker or its cluster. It has the List,
// the Service that changes and stores it, and the detection of clients that reconnect too often.
//
// In a cluster each change is a command of the replicated log, so all nodes make the same changes.
// A new ban is in the list before its clients are disconnected, so none can return in between.
package bans

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/lifecycle"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Config is what a Service needs of its broker.
type Config struct {
	List     *List
	Flapping *Flapping // may be nil
	Stage    *lifecycle.Stage
	Log      *slog.Logger
	// Writer is that of a single broker's Storage, or nil. Flush waits for it.
	Writer     *kv.Writer
	Flush      func(context.Context) error
	Disconnect func(Ban) // ends the connections that a new ban applies to
}

// Mirror copies the bans of a cluster to the store that its nodes share.
type Mirror interface {
	Apply(change func() []kv.Op)
	AwaitWritten(ctx context.Context, space string, index uint64) error
}

// Service changes the bans. Its methods may be called concurrently.
type Service struct {
	cfg      Config
	flaps    *flapDetector      // nil without Config.Flapping
	member   *membership.Member // nil without a cluster
	mirror   Mirror
	isShared bool // the nodes share a store
}

// New returns the Service of a single broker.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg}
	if cfg.Flapping != nil {
		s.flaps = newFlapDetector(*cfg.Flapping)
	}
	return s
}

// JoinCluster is called before the broker starts. isShared tells that the nodes share a store.
func (s *Service) JoinCluster(m *membership.Member, w Mirror, isShared bool) {
	s.member, s.mirror, s.isShared = m, w, isShared
}

// InEffect returns the bans that are in effect, in a fixed order.
func (s *Service) InEffect() []Ban { return s.cfg.List.List(time.Now()) }

// Change adds a ban, or removes it if lift is set, on all nodes. found reports whether the
// clients were banned before.
func (s *Service) Change(ctx context.Context, ban Ban, lift bool,
) (found bool, err error) {
	now := time.Now()
	ban, err = ban.Normalise(now, lift)
	if err != nil {
		return false, err
	}
	if !lift && naming.IsReserved(ban.ClientID) {
		return false, fmt.Errorf("%w: %.200q is a system session, not a client",
			errs.ErrInvalidArgument, ban.ClientID)
	}
	if err := s.cfg.Stage.AwaitRunning(ctx); err != nil {
		return false, err
	}
	if s.member != nil {
		if err := s.member.AwaitServing(ctx); err != nil {
			return false, err
		}
		result, err := s.member.Replicator().Propose(ctx, Command(ban, lift, now))
		if err != nil {
			return false, err
		}
		if err, failed := result.(error); failed {
			return false, err
		}
		found, _ = result.(bool)
		if err := s.member.Replicator().Barrier(ctx); err != nil { // until all nodes know the ban
			return found, err
		}
		if s.isShared {
			return found, s.mirror.AwaitWritten(ctx, kv.SpaceBans, 0)
		}
		return found, nil
	}
	found, err = s.Apply(ban, lift, now)
	if err != nil || s.cfg.Writer == nil {
		return found, err
	}
	return found, s.cfg.Flush(ctx)
}

// Apply changes a ban on this node. In a cluster, all nodes call it in the same order and with the
// time of the proposer, so they get the same result.
func (s *Service) Apply(ban Ban, lift bool, now time.Time) (found bool, err error) {
	change := func() (ops []kv.Op) {
		var swept []Ban
		found, swept, err = s.cfg.List.Change(ban, lift, now)
		if err != nil || s.member == nil && s.cfg.Writer == nil {
			return nil
		}
		for _, old := range swept {
			ops = append(ops, old.Op(true))
		}
		return append(ops, ban.Op(lift))
	}
	if s.member != nil {
		s.mirror.Apply(change)
	} else if ops := change(); ops != nil {
		s.cfg.Writer.Write(ops...)
	}
	if err != nil {
		return false, err
	}
	if !lift {
		s.cfg.Disconnect(ban)
	}
	return found, nil
}

// ApplyCommand applies a command that Command made.
func (s *Service) ApplyCommand(r *codec.Reader) any {
	lift := r.Bool()
	now := r.Uint()
	ban := Read(r)
	if r.Err() != nil {
		return r.Err()
	}
	found, err := s.Apply(ban, lift, time.Unix(0, int64(now)))
	if err != nil {
		return err
	}
	return found
}

// CheckFlapping bans and refuses a client that connects too often.
func (s *Service) CheckFlapping(clientID string) error {
	now := time.Now()
	ban := s.flaps.Check(clientID, now)
	if ban == nil {
		return nil
	}
	s.cfg.Log.Warn("a client that connects too often is banned", "client_id", clientID,
		"until", ban.Until)
	s.banLater(*ban, now)
	return ban.Refusal()
}

// banLater adds a ban without waiting for the other nodes.
func (s *Service) banLater(ban Ban, now time.Time) {
	if s.member != nil {
		s.member.Replicator().ProposeAsync(Command(ban, false, now),
			func(_ any, err error) {
				if err != nil && !errors.Is(err, context.Canceled) {
					s.cfg.Log.Warn("a ban could not be stored", "client_id", ban.ClientID,
						"error", err)
				}
			})
		return
	}
	if _, err := s.Apply(ban, false, now); err != nil {
		s.cfg.Log.Warn("a client could not be banned", "client_id", ban.ClientID, "error", err)
	}
}
