// Package limits decides whether a connection, a subscription or a message is within the limits of
// the broker, of a tenant and of a client. It only answers and counts. The engine refuses or drops,
// and package monitor reports that.
//
//	limits.go, set.go   the settings, and the Set that holds those in effect
//	packets.go          the limits of one packet; retained.go and memory.go add theirs
//	connections*.go     how many connections a broker, an address or a user may have; files.go
//	rate*.go            how fast a client or a user may publish
//	quota*.go           what all clients of a node, or those of a tenant, use together
//	tenant*.go          the limits of a tenant in the whole cluster
//	backlog*.go         how far the queues on the disk may grow
//	fanout*.go          the memory of the fan-out log
//	shed*.go            which clients lose messages when memory is short
//	cause.go            the names of the limits that many clients share
//
// The limits of one client's queue are enforced by package session.
//
// # A new limit
//
//  1. Add its field to Limits in limits.go, and its default to Limits.SetDefaults.
//  2. Add its check to the file of its subject. A check of a packet belongs in Set.CheckConnect,
//     Set.CheckPublish or Set.CheckSubscription, which the engine already calls. Set.Preview
//     repeats the checks of a PUBLISH for explanations.
//  3. Declare the field at the same position in shoal.Limits, and check it in its method validate.
//  4. Give it a key in package config. Copy the key to the field in program/limits.go, and back in
//     program/effective.go. The compiler does not notice if you omit step 3 or 4.
//  5. If the limit drops messages, it needs a reason too; see metrics/drop.go.
package limits
