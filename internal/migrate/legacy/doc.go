// Package legacy reads the replicated log of the first release, f6bca0d, whose commands and
// snapshots have the first format. It replays them by the rules of that release, and converts the
// result to commands of package fsm. Package node decides when; see its file migrate.go.
//
// The package writes nothing, and like package fsm it is deterministic, so that every node gets
// the same result. Its rules must never change: they decide which commands of an old log count.
//
// It keeps sessions, wills, retained messages and bans. It does not keep routes, which follow from
// the sessions, nor the record of who has had a QoS 2 message whose publisher got no answer.
package legacy
