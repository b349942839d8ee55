// Package postgres writes messages to a table in PostgreSQL, one row for each.
//
//	shoal.WithBridge(postgres.New(postgres.Config{
//		DSN:     "postgres://shoal@db.example.org/plant",
//		Filters: []string{"sensors/+/temperature"},
//		Columns: []postgres.Column{
//			{Name: "sensor", Value: "levels[1]"},
//			{Name: "celsius", Type: "double precision", Value: "json.value"},
//		},
//	}))
//
// docs/bridges.md describes the table and the expressions.
//
// # Delivery
//
// Messages wait in the bridge's session, which is stored and replicated like those of clients. The
// bridge writes a batch with COPY, and acknowledges its messages after the commit. In a cluster it
// is active on one node, while the others stand by.
//
// A batch is repeated if a node or the database fails at the wrong moment. So the same transaction
// records the IDs of its messages in the table shoal_keys, and leaves out those that are there
// already. The table of the messages needs no unique index for that. A partitioned table or a
// hypertable could only have one that includes the time, which may differ in a repetition.
//
// # Errors
//
// If the database refuses the data of a batch, the bridge writes parts of it separately, until the
// refused row is alone. That message becomes a dead letter, which the broker keeps and publishes.
// It is written again by itself until it is refused although other rows are accepted, and for as
// long as its partition is missing. A message for which an expression fails becomes a dead letter
// too. A batch that exceeds Config.Timeout is written in smaller ones.
//
// After errors that come before the first row, such as a wrong password or missing privileges, the
// bridge keeps trying and the messages wait. docs/bridges.md has the details.
package postgres
