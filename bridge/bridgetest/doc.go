// Package bridgetest tests implementations of [shoal.Bridge]. It checks the contract that every
// bridge must keep. Messages must reach the other system in order and at least once, even if they
// are published while that system is unreachable or the broker is down. Messages from the other
// system must be published, and the bridge must stop when its context ends.
//
// If the other system can refuse messages or be slow, no message may be lost when it refuses
// everything for a while, and bad messages must not block the others. [RunInbound] covers the cases
// in which the broker refuses a message from the other system.
//
//	func TestContract(t *testing.T) {
//		bridgetest.Run(t, func(t *testing.T) bridgetest.Far { return … })
//	}
package bridgetest
