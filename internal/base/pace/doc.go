// Package pace calculates how long publishers must be slowed down because the queue of a subscriber
// is full, and delays their acknowledgements.
//
// A full queue accepts more messages while its subscriber makes progress. The acknowledgement of
// each additional message is delayed until the same number of messages has probably left the queue.
// Since a publisher can have only a limited number of unacknowledged messages, it becomes as fast
// as the subscriber. There is no delay for a subscriber that has stopped, or that would need longer
// than MaxDelay.
//
// The delays are calculated in advance. No publisher waits for an event, so clients that wait for
// each other cannot block each other forever.
//
// The package also measures the Rate of a subscriber, which limits its messages in flight. MaxWait
// says how long the application or a bridge waits for a queue that refuses messages.
package pace
