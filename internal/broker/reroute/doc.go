// Package reroute decides which messages a session gets after its node has failed.
//
// A message that the failed node had not accepted is rerouted to the successors, with a [Target].
// Only the sessions that were on the failed node get it, which their [History] tells. Such a
// session may have had the message from the failed node already, and [Seen] recognises that.
//
// The types take no lock and do no I/O. The lock of a session guards its History and its Seen.
package reroute
