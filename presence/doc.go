// Package presence tracks which clients are online in a whole cluster, or at a single broker.
//
//	tracker := presence.New(presence.Config{})
//	b, err := shoal.New(shoal.WithHook(tracker), …)
//	err = tracker.Watch(ctx, presence.WatchOptions{Name: "database"}, save)
//
// Every node that serves clients needs a [Tracker]. The last event of a client always reflects its
// real state, even after a takeover, a partition, the failure of a node or of all nodes, and a
// restart. Changes that follow each other within about 100 ms, or while a watcher is busy, become
// one event.
//
// The last event of each client is a record of a [shoal.Table], so it is as durable as a persistent
// session, and nothing is reported while that table cannot be written. Each node writes the records
// of its own connections, and corrects any record that contradicts them. All nodes correct the
// records of a node that is no longer a member.
//
// The record of an offline client stays for an hour. It stays only for a minute or two if there are
// more than 100,000 such records.
//
// Records with long names have additional limits, which count the bytes of each record above 512.
// If these bytes add up to more than 4 MiB, the long records stay only for a minute or two. A node
// writes at most 2 MiB of such bytes in a minute. Beyond that, and while the broker is short of
// memory, a client that goes offline has the reason [Unknown].
//
// Each node needs about 150 bytes for a client with a short ClientID and user name. While the store
// fails or the tables are full, the status says that no changes are reported.
package presence
