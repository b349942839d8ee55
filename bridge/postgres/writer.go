package postgres

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/deadletter"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// The limits of the pause after an error. It doubles each time.
const (
	firstPause   = 100 * time.Millisecond
	longestPause = 5 * time.Second
)

// writer writes batches, one at a time.
type writer struct {
	b     *Bridge
	h     *shoal.BridgeHost
	conn  *pgx.Conn // nil after an error
	table *table
	keys  keys
	rows  encoder
	data  []byte // of a COPY

	failure string    // the error that was logged last; "" while the database works
	warned  time.Time // when a dead letter was logged
}

// row is a message with its line for COPY.
type row struct {
	message *shoal.Message
	line    []byte
	// err is why the message cannot become a row.
	err error
}

// deliver returns when each message is committed or is a dead letter. An error means that the
// session must deliver the rest again.
func (w *writer) deliver(ctx context.Context, batch []shoal.Message) error {
	var rows []row
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		err := w.connect(ctx)
		if err == nil {
			// After a failure the rows are made anew, because the table may have changed.
			rows = w.rows.encode(w.table.columns, batch)
			err = w.write(ctx, rows)
		}
		if err == nil {
			break
		}
		if w.disconnect(ctx); ctx.Err() != nil {
			return ctx.Err()
		}
		w.isAway(err)
		if !syncx.Sleep(ctx, pause/2+rand.N(pause/2)) {
			return ctx.Err()
		}
	}
	if w.failure != "" {
		w.failure = ""
		w.h.Logger().Info("the database accepts rows again")
	}
	for i := range rows {
		if rows[i].err == nil {
			rows[i].message.Acknowledge()
		} else if err := w.refuse(ctx, &rows[i]); err != nil {
			return err
		}
	}
	w.prune(ctx)
	return nil
}

func (w *writer) isAway(err error) {
	if text := err.Error(); text != w.failure {
		w.failure = text
		w.h.Logger().Warn("the database does not accept rows; the bridge keeps trying, and messages wait in its session",
			"error", err)
	}
}

// refuse publishes the dead letter of a row.
func (w *writer) refuse(ctx context.Context, r *row) error {
	topic := w.b.cfg.DeadLetterTopic
	err := deadletter.Send(topic, deadletter.Letter{Reason: r.err.Error(), Bridge: w.h.Name()},
		r.message, func(m shoal.Message) error { return w.h.Publish(ctx, m) })
	if err != nil {
		return fmt.Errorf("postgres: publish a dead letter: %w", err)
	}
	if r.message.Refuse(); r.message.QoS == 0 { // which Refuse does not count
		w.h.Drop(r.message.TopicName, 0, shoal.DropRefused)
	}
	if time.Since(w.warned) > time.Minute {
		w.warned = time.Now()
		w.h.Logger().Warn("a message cannot become a row, and goes to the dead-letter topic; this is logged once a minute at most",
			"topic", r.message.TopicName, "dead_letter_topic", topic,
			"error", deadletter.Shorten(r.err.Error()))
	}
	return nil
}

// connect connects if there is no connection, and creates what the database lacks.
func (w *writer) connect(ctx context.Context) (err error) {
	if w.conn != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, w.b.cfg.Timeout)
	defer cancel()
	if w.conn, err = pgx.ConnectConfig(ctx, w.b.conn); err != nil {
		return err
	}
	if w.table, err = prepareTable(ctx, w.conn, w.b.cfg.table(), w.b.columns); err != nil {
		return err
	}
	return w.keys.prepare(ctx, w.conn, w.b.cfg.table(), w.h.Name())
}

func (w *writer) disconnect(ctx context.Context) {
	if w.conn != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = w.conn.Close(ctx) // the server rolls back in any case
		w.conn = nil
	}
}

// write commits the rows that have no error. It sets the error of those that the database refuses.
func (w *writer) write(ctx context.Context, rows []row) error {
	if !slices.ContainsFunc(rows, func(r row) bool { return r.err == nil }) {
		return nil
	}
	refusal, err := w.commit(ctx, rows)
	switch {
	case refusal == nil:
		return err
	case len(rows) == 1:
		rows[0].err = refusal
		return nil
	}
	if err := w.write(ctx, rows[:len(rows)/2]); err != nil {
		return err
	}
	return w.write(ctx, rows[len(rows)/2:])
}

// begin begins a transaction. Its commit waits for the disk even if the server is set up otherwise.
// The timeouts free its locks if this node stands still, so that its successor can write.
const begin = `BEGIN ISOLATION LEVEL READ COMMITTED;
	SET LOCAL statement_timeout = %[1]d; SET LOCAL idle_in_transaction_session_timeout = %[1]d;
	SELECT set_config('synchronous_commit', 'on', true)
	WHERE current_setting('synchronous_commit') = 'off'`

// commit writes rows in one transaction. refusal is the error if that is due to one of them.
func (w *writer) commit(ctx context.Context, rows []row) (refusal, err error) {
	ctx, cancel := context.WithTimeout(ctx, w.b.cfg.Timeout)
	defer cancel()
	conn := w.conn.PgConn()
	timeout := w.b.cfg.Timeout.Milliseconds()
	if err := conn.Exec(ctx, fmt.Sprintf(begin, timeout)).Close(); err != nil {
		return nil, err
	}
	w.data = w.data[:0]
	err = w.keys.claim(ctx, w.conn, rows, func(r *row) { w.data = append(w.data, r.line...) })
	if err != nil {
		return nil, err
	}
	if _, err = conn.CopyFrom(ctx, bytes.NewReader(w.data), w.table.copy); err == nil {
		err = conn.Exec(ctx, "COMMIT").Close() // which checks deferred constraints
	}
	if err != nil || cap(w.data) > keptBuffer {
		w.data = nil // after an error, CopyFrom may still be reading it
	}
	e, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || !isAboutRow(e) {
		return nil, err
	}
	if err := conn.Exec(ctx, "ROLLBACK").Close(); err != nil {
		return nil, err
	}
	return fmt.Errorf("the database refuses the row: %s (SQLSTATE %s)", e.Message, e.Code), nil
}

// serverClasses are the classes of SQLSTATE that say nothing about a row: the connection, features,
// transactions, authorization, names, privileges, resources, locks, operators and the system. All
// others do, including those that a trigger chooses.
var serverClasses = []string{
	"08", "0A", "25", "26", "28", "3D", "3F", "40", "42", "53", "55", "57", "58", "72", "F0", "HV",
	"XX",
}

func isAboutRow(e *pgconn.PgError) bool {
	const syntaxError = "42601" // for the text of some types, such as tsquery and jsonpath
	return e.SeverityUnlocalized == "ERROR" && len(e.Code) == 5 &&
		(!slices.Contains(serverClasses, e.Code[:2]) || e.Code == syntaxError)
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
