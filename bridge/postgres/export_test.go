//go:build integration

package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Prune deletes the old keys of a bridge, as it does itself after some minutes.
func Prune(ctx context.Context, conn *pgx.Conn, bridge string) error {
	var cfg Config
	cfg.setDefaults()
	return (&keys{name: keysName, bridge: bridge, window: cfg.DedupWindow}).prune(ctx, conn)
}
