// Package bridgetest tests implementations of [shoal.Bridge]. Messages must reach the other
// system in order and at least once, even if they are published while that system is
// unreachable or the broker is down. Messages from the other system must be published. The
// bridge must stop when its context ends. If the other system can refuse messages or be slow, none
// may be lost when it refuses all for a while, and bad ones must not hold up the others.
// [RunInbound] has the cases in which the broker refuses a message from the other system.
//
//	func TestContract(t *testing.T) {
//		bridgetest.Run(t, func(t *testing.T) bridgetest.Far { return … })
//	}
package bridgetest
