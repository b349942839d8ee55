package source

import "sync/atomic"

// Stats are the statistics of an [Authenticator] since its creation. InFlight and the number of
// Entries are current values.
type Stats struct {
	Logins        uint64 // accepted clients
	UnknownUsers  uint64 // refused clients: unknown user
	BadPasswords  uint64 // refused clients: wrong or missing password
	OtherRefusals uint64 // refused clients: disabled, expired or invalid user
	Revoked       uint64 // connected clients that Review has refused
	Allowed       uint64 // allowed publishes and subscriptions
	Denied        uint64 // denied publishes and subscriptions
	Hits          uint64 // answers from the cache
	Misses        uint64 // answers that were not in the cache
	Shared        uint64 // the part of Misses that shared the query of another client
	Questions     uint64 // queries to the source
	Failures      uint64 // failed queries
	Broken        uint64 // queries that were skipped because the source is unavailable
	StaleAnswers  uint64 // expired answers that were used
	AllowedDown   uint64 // accepted or allowed because the source was unavailable
	Entries       int    // answers in the cache
	Evicted       uint64 // answers that were removed because the cache was full
	InFlight      int    // queries in progress
	Rejected      uint64 // queries that have ended with ErrRejected
}

type counters struct {
	logins, unknown, badPassword, otherRefusal, revoked, allowed, denied, hits, misses, shared,
	questions, failures, broken, stale, allowedDown, rejected atomic.Uint64
}

// Stats returns the current statistics.
func (a *Authenticator) Stats() Stats {
	s := Stats{
		Logins: a.n.logins.Load(), UnknownUsers: a.n.unknown.Load(),
		BadPasswords:  a.n.badPassword.Load(),
		OtherRefusals: a.n.otherRefusal.Load(), Revoked: a.n.revoked.Load(),
		Allowed: a.n.allowed.Load(),
		Denied:  a.n.denied.Load(), Rejected: a.n.rejected.Load(),
		Hits: a.n.hits.Load(), Misses: a.n.misses.Load(), Shared: a.n.shared.Load(),
		Questions: a.n.questions.Load(), Failures: a.n.failures.Load(), Broken: a.n.broken.Load(),
		StaleAnswers: a.n.stale.Load(), AllowedDown: a.n.allowedDown.Load(), InFlight: len(a.slots),
	}
	add := func(entries int, evicted uint64) {
		s.Entries += entries
		s.Evicted += evicted
	}
	add(cachesOf(a).users.stats())
	add(cachesOf(a).lists.stats())
	add(cachesOf(a).decisions.stats())
	return s
}
