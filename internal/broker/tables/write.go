package tables

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// writeTimeout is how long a write waits for the other nodes and for the store.
const writeTimeout = 30 * time.Second

func unavailable(reason string, cause error) error {
	return &errs.Error{ReasonCode: packets.ServerUnavailable, Reason: reason, Err: cause}
}

// AwaitWritable returns when a write can start, or an error if it cannot soon.
func (s *Service) AwaitWritable(ctx context.Context) error {
	if err := s.awaitStart(ctx); err != nil {
		return err
	}
	if s.cl != nil {
		if err := s.cl.AwaitServingToPublish(ctx); err != nil {
			return err
		}
	}
	if w := s.b.StoreWriter(kv.SpaceTables); w != nil {
		w.Throttle(ctx)
		if w.Refuses() {
			return unavailable("the store fails; nothing was changed", nil)
		}
	}
	return ctx.Err()
}

// Write changes records of a table, and returns their version when they are safe, and the watchers
// have handled them.
func (s *Service) Write(ctx context.Context, name string, changes []table.Change) (uint64, error) {
	w := &table.Write{Table: name, Changes: changes}
	if err := w.Check(); err != nil || len(changes) == 0 {
		return 0, err
	}
	if err := s.AwaitWritable(ctx); err != nil {
		return 0, err
	}
	store := s.b.StoreWriter(kv.SpaceTables)
	w.NoRoom = s.b.IsOutOfMemory() || store != nil && store.LacksRoom(0)

	limited, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	defer context.AfterFunc(s.b.Life(), cancel)()
	r, err := s.commit(limited, w)
	switch {
	case err != nil:
		return 0, unavailable("the change was not confirmed, and may still take effect; read "+
			"the record, or repeat the change", errors.Join(ctx.Err(), err))
	case errors.Is(r.refusal, table.ErrLimit):
		return 0, s.quotaExceeded(r.refusal, "delete records, or raise {WithTableLimit}")
	case errors.Is(r.refusal, table.ErrNoRoom):
		return 0, s.quotaExceeded(r.refusal, "no record can be added until there is space")
	case r.refusal != nil:
		return 0, r.refusal
	}
	s.awaitWatchers(ctx, name)
	return r.version, nil
}

func (s *Service) quotaExceeded(cause error, remedy string) error {
	problem := cause.Error()[len("shoal: "):]
	return &errs.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     problem + "; " + setting.Sprintf(s.b.Logger(), remedy),
	}
}

// result is that of a command.
type result struct {
	version uint64
	refusal error  // why nothing has changed
	index   uint64 // in the replicated log
}

func apply(state *table.State, command *codec.Reader) (r result, ops []kv.Op) {
	var keys []string
	r.version, keys, r.refusal = state.Apply(command)
	for _, key := range keys {
		ops = append(ops, kv.Op{Space: kv.SpaceTables, Key: []byte(key), Value: state.Stored(key)})
	}
	return r, ops
}

// commit makes a write within the limit of the tables. It repeats the write if the record of the
// clock has come in between, and has taken the last space.
func (s *Service) commit(ctx context.Context, w *table.Write) (result, error) {
	write := s.replicate
	if s.cl == nil {
		write = s.store
	}
	for {
		w.Limit = s.b.Tables().LimitFor(w.Table, s.limit)
		r, err := write(ctx, w)
		clockHasGrown := s.b.Tables().LimitFor(w.Table, s.limit) > w.Limit
		if !clockHasGrown || !errors.Is(r.refusal, table.ErrLimit) {
			return r, err
		}
	}
}

// store makes the write of a single broker.
func (s *Service) store(ctx context.Context, w *table.Write) (result, error) {
	writer := s.b.StoreWriter(kv.SpaceTables)
	command := codec.NewReader(w.Append(nil))
	s.mu.Lock()
	r, ops := apply(s.b.Tables(), command)
	s.b.LoadClock()
	if writer != nil && len(ops) > 0 {
		writer.Write(ops...)
	}
	s.mu.Unlock()
	if writer == nil || len(ops) == 0 {
		return r, nil
	}
	return r, writer.Flush(ctx)
}

// replicate makes the write of a cluster.
func (s *Service) replicate(ctx context.Context, w *table.Write) (result, error) {
	var r result // is read only after applied has an answer
	applied := make(chan error, 1)
	s.cl.Replicator().ProposeStable(w.Append(fsm.TableCommand()), func(answer any, err error) {
		r, _ = answer.(result)
		failure, _ := answer.(error)
		applied <- cmp.Or(err, failure)
	})
	if err := await(ctx, applied); err != nil {
		return result{}, err
	}
	if r.version == 0 { // it was refused
		return r, nil
	}
	everywhere := make(chan error, 1)
	s.cl.AfterBarrier(func(err error) { everywhere <- err })
	if err := await(ctx, everywhere); err != nil || s.cl.SharedWriter() == nil {
		return r, err
	}
	mirrored := make(chan error, 1)
	s.cl.Mirror().Await(kv.SpaceTables, r.index, func(err error) { mirrored <- err })
	return r, await(ctx, mirrored)
}

func await(ctx context.Context, answer <-chan error) error {
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Apply applies a command of the replicated log to a node, and returns its result.
func Apply(b *engine.Broker, index uint64, command *codec.Reader) any {
	var r result
	mirror := b.Cluster().Mirror()
	mirror.Apply(func() (ops []kv.Op) {
		r, ops = apply(b.Tables(), command)
		b.LoadClock()
		return ops
	})
	mirror.Advance(index)
	r.index = index
	if command.Err() != nil {
		return command.Err()
	}
	return r
}
