// Package clustertest runs a cluster of several nodes in one process, for tests. The brokers,
// gossip, raft and gRPC are the real ones; only the network is simulated in memory (package
// [memnet]). A test can interrupt it, slow it down and repair it, and can kill and restart nodes.
//
//	func TestMine(t *testing.T) {
//		synctest.Test(t, func(t *testing.T) {
//			c := clustertest.New(t, 3)
//			conn := c.Dial(t, 0)     // speaks MQTT to the first node
//			c.Partition([]int{0}, []int{1, 2})
//			…
//			c.Heal()
//		})
//	}
//
// Use it with package testing/synctest, which makes time virtual: a minute of an idle cluster takes
// 300 to 400 ms. A test that waits for something that never happens fails after half an hour of
// virtual time, which takes about ten seconds; see [WithTimeLimit]. (Package
// synctest does not detect this, because the nodes are never idle.) Without synctest, a cluster
// runs in real time.
//
// [WithApplication] starts and ends your own code with each node. For a client that opens its own
// connections, [WithLoopback] gives the nodes real ports. Package shoaltest has a single broker for
// tests.
//
// # Sites and regions
//
// [NewSite] starts a single broker with a disk, and [Cluster.Link] returns a link over which its
// MQTT bridge reaches the cluster. A test can cut, heal and narrow the link, and kill and restart
// the site. Two clusters in one test are two regions: give the bridge of one a link to the other.
//
// # Further faults
//
//   - [WithSharedStorage] gives all nodes a common storage. A [SharedStorage] can return errors
//     and block.
//   - [WithDisk] keeps raft's log on disk. [Cluster.SlowDisk] and [Cluster.FullDisk] make the
//     disk slow or full.
//   - [Cluster.SetClock] changes the clock of a node.
package clustertest
