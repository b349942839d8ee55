// Package tenancy has the names of tenants, and keeps their limits in the whole cluster. The engine
// asks the Limiter before it accepts a connection, a subscription or a message of a tenant. Package
// tenants tells the Limiter the limits.
//
// Each node counts what is on it, in the accounts of package quota. Nothing goes through the
// replicated log:
//
//   - Before a node admits a connection, a session or a subscription against a limit, it asks the
//     other nodes for their counts (admit.go). It reserves a connection or a session while it
//     asks (reserve.go). Two nodes that ask at the same moment can both take the last subscription.
//   - Each node reports the counts that have changed, four times a second (report.go). That is
//     enough for queued bytes and rates, and it tells the others what a node had when it fails.
//   - Retained and delayed messages are on all nodes, so each node knows their number.
//
// Limiter.mu guards all tenants. It is taken after the lock of a session or of the replicated
// state, so the Limiter does not ask the state or the engine anything while it holds it. A message
// takes only the lock of its tenant's rate.
package tenancy
