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
// docs/postgres.md describes the table, and docs/rules.md the expressions.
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
// If the database refuses the data of a batch, the bridge writes its halves separately, until the
// refused row is alone. That message is published to the dead-letter topic with the reason, and
// counts as dropped with the reason refused. The same happens if an expression fails.
//
// After all other errors, such as a lost connection, a wrong password or missing privileges, the
// bridge keeps trying and the messages wait. It logs each new error once.
package postgres
