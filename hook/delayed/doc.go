// Package delayed publishes messages later. A client publishes to "$delayed/SECONDS/topic", and the
// subscribers of the topic get the message after that many seconds.
//
//	later, err := delayed.New(delayed.Config{})
//	b, err := shoal.New(later.Option(), …)
//
// "$delayed/SECONDS:KEY/topic" replaces the publisher's waiting message with that key, and
// "$delayed/cancel:KEY/topic" cancels it. A key belongs to one ClientID and user.
//
// A message is in a [shoal.Table] before it is acknowledged, so it survives what sessions survive.
// One node of a cluster publishes the messages that are due, and then deletes them. If that node
// fails in between, the next one publishes them again.
//
// Rights are checked when the message arrives. Later it is published as one of the program, with
// its QoS, RETAIN flag and properties. Its time follows the clocks of the nodes. If its tenant has
// no room for another retained message by then, it is published without RETAIN.
package delayed
