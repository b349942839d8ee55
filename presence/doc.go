// Package presence tells which clients are online in a whole cluster, or at a single broker.
//
//	tracker := presence.New(presence.Config{})
//	b, err := shoal.New(shoal.WithHook(tracker), …)
//	err = tracker.Watch(ctx, presence.WatchOptions{Name: "database"}, save)
//
// Every node that serves clients needs a [Tracker]. The last event of a client is true,
// also after a takeover, a partition, the failure of a node or of all nodes, and a restart. Changes
// that follow each other within about 100 ms, or while a watcher is busy, become one event.
//
// The last event of each client is a record of a [shoal.Table], so it survives what sessions
// survive, and nothing is reported while that table cannot be written. Each node writes the records
// of its own connections, and corrects any record that contradicts them. All nodes correct the
// records of a node that is no longer a member.
//
// The record of an offline client stays for an hour. It stays only for a minute or two if there are
// more than 100,000 such records.
//
// Long names have limits of their own, which count what each record has above 512 bytes. If that is
// more than 4 MiB in all, the long records stay only for a minute or two. A node writes at most
// 2 MiB of it in a minute. Beyond that, and while the broker is short of memory, a client that goes
// offline has the reason [Unknown].
//
// Each node needs about 150 bytes for a client with a short ClientID and user name. While the store
// fails or the tables are full, the status says that no changes are reported.
package presence
