// Package source turns a source of users and rules into a [shoal.Authenticator] and
// [shoal.Authorizer]. The source can be a file, a database, a directory or a service. It only
// has to look up users and their rules. This package verifies passwords, evaluates rules,
// caches answers, combines identical queries, and handles failures of the source.
//
// The other packages below auth are based on it. To write your own, implement [Source], which
// has two methods:
//
//	a, err := source.New(mine, source.Config{Name: "mine"})
//	b, err := shoal.New(shoal.WithAuthenticator(a), …)
//	…
//	err = a.Close()
//
// # Login
//
// Clients are looked up by their user name, or by their ClientID, as Config.Login says. Clients
// without a name or a password are refused without a query. The source returns the password
// hash of the user, or says that it has verified the password itself.
//
// Slow hashes are computed with limited concurrency, and the addresses of clients take turns, so
// that a flood from one address does not delay others. A password that was correct is remembered
// as long as other answers, as an HMAC with a random key, so that clients can reconnect without
// another slow hash.
//
// Once a slow hash has been verified, an unknown user and a wrong password for a fast hash cost
// that hash too, so that the time of a refusal does not reveal which users exist. The timing can
// still reveal that before the first slow hash, and for users whose slow hashes have other
// algorithms or parameters.
//
// # Caching
//
// Answers are cached for Config.TTL, by the user's name, and by the password as well if the
// source has verified it. (Only an HMAC of the password is stored.) Unknown users and users
// without rules are cached for Config.NegativeTTL. If there are more than Config.Entries
// answers, the ones that were not used for the longest time are removed. If several clients
// need the same answer at the same time, the source is asked once.
//
// Changed rules therefore take effect when the cached answers expire. For publishing, add up to
// a minute in which the broker itself caches decisions; see [shoal.Authorizer].
//
// # Changes
//
// The broker looks up the user of each connected client again about once a minute; see
// Config.Recheck. Clients whose user was removed, disabled, or given another password, tenant or
// mount point are then disconnected with Not authorized (0x87); see [Authenticator.Review].
//
// To make a change effective at once, call [Authenticator.Invalidate] on any node. Connected
// clients then get their new permissions, also for existing subscriptions. The packages for files
// and certificates call it by themselves. To end the logins of one user, and to learn whether all
// nodes have done so, call [shoal.Broker.Revoke].
//
// # Failures
//
// A query is cancelled after Config.Timeout. After five failures in a row, a circuit breaker stops
// all queries for a second and then lets a single one through as a test, so that clients do not
// wait each time. Config.WhenDown says what happens to logins in the meantime. By default they are
// refused with Server unavailable (0x88). Connected clients stay, and keep the permissions that
// they had; see [shoal.Authorizer]. A client that waits for the source does not delay other
// clients.
//
// A query that fails only because of what a client has sent does not count as a failure; see
// [ErrRejected]. A timeout always counts, so with [Allow] a flood of logins that overloads the
// source lets clients in. Limit the rate of connections if you use it.
package source
