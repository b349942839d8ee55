package postgres

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
)

// The limits of the pause after an error. It doubles each time.
const (
	firstPause   = 100 * time.Millisecond
	longestPause = 5 * time.Second
)

// tableInterval is the least time between two looks at a table that refuses rows.
const tableInterval = time.Second

// writer writes batches, one at a time.
type writer struct {
	b     *Bridge
	h     *shoal.BridgeHost
	conn  *pgx.Conn // nil after an error
	table *table    // nil if it is to be read again
	keys  keys
	rows  encoder
	data  []byte // of a COPY

	// stale is set after a row was refused, because the table may have changed since tableAt.
	stale     bool
	tableAt   time.Time
	resending bool // the last batch began with a dead letter
}

// row is a message with its line for COPY.
type row struct {
	message *shoal.Message
	line    []byte
	// err is why the message cannot become a row.
	err error
}

// Send implements delivery.Sink.
func (w *writer) Send(ctx context.Context, batch []shoal.Message) (invalid []error, err error) {
	// An operator sends dead letters again right after mending the table.
	_, resent := batch[0].Refusal()
	if w.stale && (resent || time.Since(w.tableAt) > tableInterval) || resent && !w.resending {
		w.table = nil
	}
	w.resending = resent
	if err := w.open(ctx); err != nil {
		return nil, err
	}
	rows := w.rows.encode(w.table.columns, batch)
	valid := 0
	for i := range rows {
		if rows[i].err == nil {
			valid++
			continue
		}
		if invalid == nil {
			invalid = make([]error, len(rows))
		}
		invalid[i] = rows[i].err
		w.stale = true
	}
	if valid == 0 {
		return invalid, nil
	}
	if err := w.commit(ctx, rows); err != nil {
		w.stale = true
		return invalid, err
	}
	w.prune(ctx)
	return invalid, nil
}

// open is connect, and leaves no connection after an error.
func (w *writer) open(ctx context.Context) error {
	err := w.connect(ctx)
	if err != nil {
		w.disconnect(ctx)
	}
	return err
}

// connect connects if there is no connection, reads the table, and creates what is missing. It asks
// each time whether the table has been replaced, because the new one has keys of its own.
func (w *writer) connect(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, w.b.cfg.Timeout)
	defer cancel()
	connected := w.conn != nil
	if connected && w.table != nil {
		if oid, err := oidOf(ctx, w.conn, w.table.name); err != nil || oid == w.table.oid {
			return err
		}
	}
	if !connected {
		w.conn, err = pgx.ConnectConfig(ctx, w.b.conn)
		if err != nil {
			return err
		}
	}
	w.stale = false
	w.tableAt = time.Now()
	w.table, err = prepareTable(ctx, w.conn, w.b.cfg.table(), w.b.columns)
	if err == nil && !connected {
		err = w.keys.prepare(ctx, w.conn, &w.b.cfg)
	}
	if err != nil {
		return err
	}
	return w.keys.useTable(ctx, w.conn, w.table.oid)
}

func (w *writer) disconnect(ctx context.Context) {
	if w.conn != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = w.conn.Close(ctx) // the server rolls back in any case
		w.conn = nil
	}
}

// begin starts a transaction. Its commit waits for the disk even if the server is set up otherwise.
// The timeouts free its locks if this node stands still, so that its successor can write.
const begin = `BEGIN ISOLATION LEVEL READ COMMITTED;
	SET LOCAL statement_timeout = %[1]d; SET LOCAL idle_in_transaction_session_timeout = %[1]d;
	SELECT set_config('synchronous_commit', 'on', true)
	WHERE current_setting('synchronous_commit') = 'off'`

// commit writes the rows that have no error in one transaction.
func (w *writer) commit(ctx context.Context, rows []row) error {
	ctx, cancel := context.WithTimeout(ctx, w.b.cfg.Timeout)
	defer cancel()
	conn := w.conn.PgConn()
	w.data = w.data[:0]
	err := conn.Exec(ctx, fmt.Sprintf(begin, w.b.cfg.Timeout.Milliseconds())).Close()
	var duplicates uint64
	if err == nil {
		duplicates, err = w.keys.claim(ctx, w.conn, rows,
			func(r *row) { w.data = append(w.data, r.line...) })
	}
	if err != nil {
		w.disconnect(ctx)
		return err
	}
	_, err = conn.CopyFrom(ctx, bytes.NewReader(w.data), w.table.copy)
	if err == nil {
		err = conn.Exec(ctx, "COMMIT").Close() // which checks deferred constraints
	}
	if err != nil || cap(w.data) > keptBuffer {
		w.data = nil // after an error, CopyFrom may still be reading it
	}
	if err == nil {
		w.h.CountDuplicates(duplicates)
		return nil
	}
	failure := classify(ctx, err)
	if failure.Kind == delivery.Unavailable || conn.Exec(ctx, "ROLLBACK").Close() != nil {
		w.disconnect(ctx)
	}
	return failure
}

// prune deletes old keys. An error is only logged: the next batch shows whether it matters.
func (w *writer) prune(ctx context.Context) {
	if !w.keys.isDue() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, w.b.cfg.Timeout)
	defer cancel()
	if err := w.keys.prune(ctx, w.conn); err != nil && !errors.Is(err, context.Canceled) {
		w.h.Logger().Warn("old keys were not deleted", "table", w.keys.name, "error", err)
	}
}
