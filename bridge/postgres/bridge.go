package postgres

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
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
	if cfg.AllTenants {
		isTenant := func(c column) bool { return c.name == tenantColumn.name }
		if slices.ContainsFunc(columns, isTenant) {
			columnErr = errors.Join(columnErr,
				errors.New(`postgres: column "tenant": AllTenants writes it; remove it from Columns`))
		}
		columns = append(columns, tenantColumn)
	}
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
	options := shoal.BridgeSubscription{
		Filters: b.cfg.Filters, QoS: 2, RetainAsPublished: true, SkipRetained: true, Inbox: true,
		Buffer: max(2*b.cfg.Batch, 4096), BufferBytes: max(b.cfg.BatchBytes, 16<<20),
		QueuedBytes: b.cfg.QueuedBytes,
	}
	sub, err := h.Subscribe(ctx, options)
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() // cannot fail
	w := &writer{b: b, h: h}
	w.rows.allTenants = b.cfg.AllTenants
	defer w.disconnect(ctx)
	return delivery.Run(ctx, sub, w, delivery.Config{
		Host: h, Subscription: options, Open: w.open, DeadLetterTopic: b.cfg.DeadLetterTopic,
		Batch: b.cfg.Batch, BatchBytes: b.cfg.BatchBytes, Linger: b.cfg.Linger,
		Timeout: b.cfg.Timeout, FirstPause: firstPause, LongestPause: longestPause,
		Away: "the database does not accept rows; the bridge keeps trying, and messages wait in its session",
		Back: "the database accepts rows again",
	})
}
