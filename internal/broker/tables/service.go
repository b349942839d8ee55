package tables

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/table"
)

// DefaultLimit is the default of shoal.WithTableLimit.
const DefaultLimit = 1 << 30

// Service reads and writes the tables of one broker.
type Service struct {
	b     *engine.Broker
	cl    *engine.Cluster // nil without a cluster
	limit int64

	started atomic.Bool
	mu      sync.Mutex // makes a single broker store its writes in the order of their effects
}

// New returns the Service of a broker that has not been started.
func New(b *engine.Broker, limit int64) *Service {
	s := &Service{b: b, cl: b.Cluster(), limit: limit}
	if s.cl != nil {
		s.cl.Handle(requestName, s.serve)
	}
	return s
}

// Limit returns the most bytes that all tables may have.
func (s *Service) Limit() int64 { return s.limit }

// awaitStart waits for a Start that is under way. It succeeds during Shutdown, since clients are
// served until they are sent away.
func (s *Service) awaitStart(ctx context.Context) error {
	if !s.started.Load() {
		if err := s.b.AwaitRunning(ctx); err != nil && !s.b.HasRun() {
			return err
		}
		s.started.Store(true)
	}
	select {
	case <-s.b.Done():
		return errs.ErrClosed
	default:
		return nil
	}
}

// Read returns the state when it has every write that has returned on any node. That holds while
// this node serves, because a write waits for all nodes that may.
func (s *Service) Read(ctx context.Context, name string) (*table.State, error) {
	err := table.CheckName(name)
	if err == nil {
		err = s.awaitStart(ctx)
	}
	if err == nil && s.cl != nil && !s.cl.Serving() {
		err = s.cl.AwaitServing(ctx)
	}
	return s.b.Tables(), err
}
