package postgres

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/shoalmq/shoal"
)

// Bridge implements [shoal.Bridge]. Create one with [New].
type Bridge struct {
	cfg     Config
	conn    *pgx.ConnConfig
	columns []column
	err     error // of the configuration
}

var _ shoal.Bridge = (*Bridge)(nil)

// New creates a bridge. It does not connect. If cfg is invalid, [shoal.New] returns the error.
func New(cfg Config) *Bridge {
	cfg.Filters = slices.Clone(cfg.Filters)
	cfg.setDefaults()
	conn, connErr := cfg.connection()
	columns, columnErr := compileColumns(cfg.Columns)
	return &Bridge{cfg, conn, columns, errors.Join(connErr, cfg.validate(), columnErr)}
}

// Name implements shoal.Bridge.
func (b *Bridge) Name() string { return b.cfg.Name }

// Validate returns an error if the configuration is invalid. shoal.New calls it.
func (b *Bridge) Validate() error { return b.err }

// Bind implements shoal.Bridge.
func (*Bridge) Bind(*shoal.BridgeHost) {}

// Run implements shoal.Bridge.
func (b *Bridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	// With QoS 2 the session recognises a message that its publisher repeats after a failover.
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{
		Filters: b.cfg.Filters, QoS: 2, RetainAsPublished: true, SkipRetained: true, Inbox: true,
		Buffer: max(2*b.cfg.Batch, 4096), BufferBytes: max(b.cfg.BatchBytes, 16<<20),
		QueuedBytes: b.cfg.QueuedBytes,
	})
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() // cannot fail
	w := &writer{b: b, h: h}
	defer w.disconnect(ctx)
	var batch []shoal.Message // the first one is empty, and creates the table
	for {
		if err := w.deliver(ctx, batch); err != nil {
			return err
		}
		clear(batch)
		if batch, err = b.gather(ctx, sub, batch[:0]); err != nil {
			return err
		}
	}
}

// gather waits for a message. It appends that to batch, with those that arrive within Linger.
func (b *Bridge) gather(ctx context.Context, sub *shoal.Subscription, batch []shoal.Message,
) ([]shoal.Message, error) {
	m, err := sub.Next(ctx)
	if err != nil {
		return nil, err
	}
	more, cancel := context.WithTimeout(ctx, b.cfg.Linger)
	defer cancel()
	for size := 0; err == nil; m, err = sub.Next(more) {
		batch, size = append(batch, m), size+len(m.Payload)
		if len(batch) == b.cfg.Batch || size >= b.cfg.BatchBytes {
			return batch, nil
		}
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return batch, ctx.Err()
	}
	return nil, err // the session delivers the messages again
}
