package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/shoalmq/shoal/bridge/internal/delivery"
)

// serverClasses are the classes of SQLSTATE that are about the connection, features, transactions,
// authorization, names, privileges, resources, locks, operators and the system. They say nothing
// about a row, unless the server was working on one.
var serverClasses = []string{
	"08", "0A", "25", "26", "28", "3D", "3F", "40", "42", "53", "55", "57", "58", "72", "F0", "HV",
	"XX",
}

// passingClasses are those among them that mostly pass even then, such as a full disk.
var passingClasses = []string{"08", "40", "53", "55", "57", "58"}

const (
	queryCanceled = "57014" // also by statement_timeout
	// findPartition is the function of the server that reports a missing partition. Its SQLSTATE is
	// that of any failed check, and its text depends on the server's language.
	findPartition = "ExecFindPartition"
)

// classify returns the error of a COPY or of its commit with what it suggests about the rows. ctx
// is that of the transaction.
func classify(ctx context.Context, err error) *delivery.Error {
	e, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded), ok && e.Code == queryCanceled:
		return &delivery.Error{
			Kind: delivery.TimedOut,
			Err:  fmt.Errorf("the database does not write the rows within the timeout: %w", err),
		}
	case !ok || len(e.Code) != 5: // a row may have crashed the server
		return &delivery.Error{Kind: delivery.Failed, Err: err}
	case e.SeverityUnlocalized != "ERROR",
		e.Where == "" && slices.Contains(serverClasses, e.Code[:2]):
		return &delivery.Error{Kind: delivery.Unavailable, Err: err}
	case slices.Contains(passingClasses, e.Code[:2]):
		return &delivery.Error{Kind: delivery.Failed, Err: err}
	}
	refusal := &delivery.Error{
		Kind: delivery.Refused,
		Err:  fmt.Errorf("the database refuses the row (SQLSTATE %s): %s", e.Code, e.Message),
	}
	if e.Routine == findPartition {
		refusal.Kind = delivery.Missing
	}
	return refusal
}
