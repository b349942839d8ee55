// Package postgres writes messages to a table in PostgreSQL, one row per
// message.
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
// docs/bridges.md#expressions describes the expressions. The DSN may have several hosts, as in
// postgres://shoal@a:5432,b:5432/plant?target_session_attrs=read-write. Replicate synchronously, or
// a failover of the database loses the last rows.
//
// # The table
//
// The bridge creates the table, with an index on time and these standard columns:
//
//	time        timestamptz  when the message arrived, in steps of about 4 ms; see shoal.Message.Time
//	topic       text         with its mount point
//	client_id   text         the publisher
//	qos         smallint     as published
//	retain      boolean      as published
//	payload     bytea        convert_from(payload, 'UTF8') gives the text
//	properties  jsonb        the properties of MQTT 5, or NULL
//	id          uuid         the ID of the message, which is the same in each delivery
//	user_name   text         the authenticated user who has published it, or NULL
//	created     timestamptz  when its publisher or a site's broker had it; see shoal.Message.Created
//
// You can also create the table yourself; see [Config].Columns. The bridge only appends rows, so
// the table can be partitioned. TimescaleDB's create_hypertable should work for the same reason,
// but is not tested.
//
// The user needs INSERT on the table, and all privileges on the table shoal_keys. Row-level
// security does not work, because the bridge uses COPY.
//
// A value that does not fit its column turns the message into a dead letter. Examples are a Unix
// time such as 1700000101 for a column of times, and 16777217 for a real, which would round it.
// Digits after the point are rounded as the type says.
//
// # Delivery
//
// Messages wait in the bridge's session, which is stored and replicated like those of clients. The
// bridge writes a batch with COPY, and acknowledges its messages after the commit. In a cluster it
// is active on one node, while the others stand by.
//
// A batch is repeated if a node or the database fails at the wrong moment. To avoid duplicate rows,
// the same transaction records the IDs of its messages in the table shoal_keys, and leaves out
// those that are there already. It keeps them for [Config].DedupWindow. The table of the messages
// needs no unique index for that. A partitioned table or a hypertable could only have one that
// includes the time, which may differ in a duplicate.
//
// The same table recognises a message that its publisher or a site's bridge has repeated with a
// key; see shoal.Message.ID. Such a message needs a row of its own in shoal_keys, while 64 others
// share one. docs/performance.md has the cost. shoal.BridgeStatus.Duplicates counts the messages
// that were left out.
//
// The keys belong to the table for which they were written. A table with another name, or one that
// was dropped and created again, gets all messages of a replay. A table that was only emptied does
// not, and neither does one that was renamed. A table that is restored from a dump is a new one, so
// a message that is repeated across the restore becomes a second row.
//
// Release 0.11 did not record the table of its keys. They count for the first table that the bridge
// is given which is not empty, and which is older than the oldest key.
//
// # Errors
//
// If the database refuses the data of a batch, the bridge writes parts of it separately, until it
// has isolated the refused row. That message becomes a dead letter, which the broker keeps and
// publishes. The dead letter is retried automatically until the database refuses it while accepting
// other rows. If its partition is missing, it is retried for as long as that lasts. A message for
// which an expression fails becomes a dead letter too. A batch that exceeds Config.Timeout is
// written in smaller ones.
//
// After errors that come before the first row, such as a wrong password or missing privileges, the
// bridge keeps trying and the messages wait.
//
// Locks, deadlocks, a lack of resources and a connection that breaks do not show whether a message
// is at fault. The bridge tries such a batch at least three times and for at least 2 s, and then
// each message alone. If all fail, they keep waiting in order. If one is accepted, those that still
// fail become dead letters. A batch that is too slow is cut to a quarter, and a single message that
// is too slow counts as a failure.
//
// Like package bridge/webhook, the bridge dead-letters messages sooner if many messages are bad.
package postgres
