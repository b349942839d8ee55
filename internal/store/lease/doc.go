// Package lease decides which cluster may use a shared store.
//
// The store counts the clusters that have used it. This number is the generation. Each node has a
// record in the store, which it writes every second. The nodes of the living cluster count their
// renewals of the lease in it. Another cluster may begin when it has watched all these counts stand
// still for Duration, or when the nodes have deleted their records. No clocks are compared.
//
// A store has no operation that compares and swaps. So a node always writes its own record first,
// and then reads all records. Of two nodes that do so at the same time, at least one sees the
// other. A node that wants to begin a cluster writes a claim, and withdraws it if it then sees
// another claim or a renewal. A node that renews the lease and then sees a claim has not renewed
// it.
//
//	Space "cluster"  key "generation" → the generation
//	                 key "leased"     → the last generation that has had a lease
//	                 key "node/RUN"   → a Record
//
// The last two exist from format level 7 on. Earlier versions ignore them.
package lease
