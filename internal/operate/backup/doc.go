// Package backup writes the sessions, wills, retained messages, bans and tables of a running broker
// or cluster to one stream, and restores such a stream. It owns the format of the stream
// (format.go) and of its requests between nodes (serve.go). It reads and changes the broker only
// through the packages tables and inspect, and the steps in engine/backup.go. It also
// converts the database of mosquitto into a backup (mosquitto_*.go).
//
// # Taking a backup
//
// Nothing is paused. The owner node of each session copies it at one moment, and then reads the
// backlog that it had at that moment page by page. Two things can move while the backup runs:
//
//   - A session can move to another node. So the backup asks for sessions by ClientID, and asks the
//     next owner node if the last one no longer has the session, also for the rest of a backlog.
//   - The message of a shared group can go from a member that is not copied yet to one that is. So
//     all nodes record such messages from before the first session is copied, and the backup has
//     them too. A node that fails loses its record, and then the backup fails.
//
// # Restoring
//
// The whole stream is read and checked before anything changes, and the queues are then read a
// second time (queues.go). The node that restores becomes the owner node of all sessions, as after
// a cold start.
package backup
