// Package replicatortest tests implementations of [shoal.Replicator], together with the
// [shoal.Discovery] that they are used with.
//
//	func TestContract(t *testing.T) {
//		replicatortest.Run(t, func(t *testing.T, nodes int) []shoal.Cluster { return … })
//	}
package replicatortest
