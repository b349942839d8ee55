// Package backup writes the sessions, wills, retained messages and bans of a running broker or
// cluster to one stream, and restores such a stream. It owns the format of the stream (format.go)
// and of its requests between nodes (serve.go). It reads and changes the broker only through the
// steps in engine/backup.go.
//
// # Taking a backup
//
// Nothing is paused. Each session is copied at one moment, from the memory of its owner node, so it
// does not matter where sessions are stored. Two things can move while the backup runs:
//
//   - A session can move to another node. So the backup asks for sessions by ClientID, and asks the
//     next owner node if the last one no longer has the session.
//   - The message of a shared group can go from a member that is not copied yet to one that is. So
//     all nodes record such messages from before the first session is copied, and the backup has
//     them too. A node that fails loses its record, and then the backup fails.
//
// # Restoring
//
// The whole stream is read and checked before anything changes. The node that restores becomes the
// owner node of all sessions, as after a cold start.
package backup
