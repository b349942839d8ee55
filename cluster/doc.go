// Package cluster joins several brokers into one cluster for high availability. Clients see a
// single broker: they can connect to any node, and when a node fails, the others take over its
// sessions. The nodes find each other by gossip (hashicorp/memberlist), share a replicated log
// (hashicorp/raft), and exchange messages over gRPC.
//
// This is the first node of a cluster:
//
//	c := cluster.New(cluster.Config{
//		Name:      "c01",
//		BindIP:    "10.0.0.1",
//		Secrets:   []string{os.Getenv("CLUSTER_SECRET")},
//		Dir:       "data/c01",
//		Bootstrap: true,
//	})
//	b, err := shoal.New(
//		shoal.WithCluster(c),
//		shoal.WithListen("tcp://:1883"),
//		shoal.WithAuthenticator(users),
//	)
//
// Every further node has its own Name, BindIP and Dir. Instead of Bootstrap, it has the address of
// a running node:
//
//	c := cluster.New(cluster.Config{
//		Name:    "c02",
//		BindIP:  "10.0.0.2",
//		Secrets: []string{os.Getenv("CLUSTER_SECRET")},
//		Dir:     "data/c02",
//		Join:    []string{"10.0.0.1:7946"},
//	})
//
// The nodes must be able to reach each other on three ports: 7946 (TCP and UDP), 8946 and 17946
// (TCP). If several nodes run on one machine, give each its own [Config].GossipPort.
//
// # Starting a cluster
//
// A new cluster needs one decision: which node creates it. Either set Config.Bootstrap on
// exactly one node, or set the same Config.ExpectNodes on all nodes. The nodes may start in any
// order. If a node does not serve clients within a few seconds, it logs what it is waiting for.
// [Status].Reason has the same text.
//
// # Finding the nodes
//
// With gossip, a node needs the address of one other node, in Config.Join. [Config].Discovery
// replaces gossip by a static list, by DNS (both are in package [discovery]), or by your own
// [shoal.Discovery]. A Discovery only supplies addresses. This package handles restarts, duplicate
// names and failed nodes in all cases.
//
// # Voters
//
// Some of the nodes are voters, at most Config.Voters. A cluster works as long as it has a
// majority of its voters (Status.Voters): with three voters it survives the loss of one, with
// five the loss of two. The other nodes are spares. They serve clients like voters do.
//
//   - When a voter stops or fails, a spare replaces it within seconds. To replace a machine, start
//     the new node, wait until it serves, and stop the old one.
//   - If there is no spare, a voter that is offline remains a voter for now, because it is expected
//     to return. A cluster of two nodes is an exception: when one of them is stopped, the other
//     continues alone. If both are stopped, the cluster needs the one that was stopped last.
//   - Nodes that were stopped lose their vote at once if that allows the cluster to survive one
//     more loss, and a majority of Config.Voters remains. For example, two of five voters lose
//     their vote, or one of four.
//   - A node that has been offline for Config.RemoveLostAfter is removed, even in a cluster of
//     three. The exception is a cluster of two servers and a witness, whose nodes wait for each
//     other forever.
//   - To remove a node permanently, call [Cluster.LeaveOnClose] before [shoal.Broker.Shutdown]. If
//     it is already gone, call [Cluster.Remove] on another node.
//
// A removed node may return at any time. If the cluster has enough voters, it becomes a spare.
//
// Without a majority, no node serves clients, but no data is lost. Status.Missing lists the voters
// that are offline. The cluster continues when enough of them are back with their Dir. A voter that
// is back without its data counts towards the majority after ten seconds if all voters are online,
// and otherwise after a minute, since a missing voter may have data that nobody else has.
//
// # Witnesses
//
// Two nodes alone cannot survive the failure of one. A third node with Config.Witness makes that
// possible without being a third server:
//
//	c := cluster.New(cluster.Config{
//		Name:    "w",
//		BindIP:  "10.0.0.3",
//		Secrets: []string{os.Getenv("CLUSTER_SECRET")},
//		Dir:     "data/w",
//		Join:    []string{"10.0.0.1:7946", "10.0.0.2:7946"},
//		Witness: true,
//	})
//	b, err := shoal.New(shoal.WithCluster(c))
//
// A witness votes and keeps the replicated log with its snapshots. It has no clients, sessions or
// bridges, and no shared store. While the other nodes run, nothing waits for it. If it is elected,
// it hands the leadership to the first server that has caught up. At most one witness votes, and
// only if that makes the number of voters odd.
//
// A node that restarts with another value of Config.Witness changes its role and keeps its data.
// The last server becomes a witness only when another server has taken its sessions.
//
//   - If a server fails, the other one takes over its sessions. With the durability fsync, each
//     write then waits for the disk of the witness too.
//   - If the witness fails, or its disk is full, the servers go on, and the status names the
//     problem. If a server now fails too, the cluster stops.
//   - If a backlog does not fit on its disk, the witness drops out until the queues have shrunk.
//     While a server is down, the other one refuses such messages instead.
//   - If both servers stop, either of them can resume service together with the witness, and takes
//     over all sessions.
//   - If the link between the servers fails, one goes on with the witness. The other one
//     disconnects its clients.
//   - A witness that has lost its data copies it from the servers. If it has a new name, remove the
//     old one.
//   - A witness joins only when all nodes run a release that supports
//     witnesses.
//
// # Disks
//
// If the disk of a node is full or does not respond, the node logs an error and stops
// acknowledging. Other nodes take over its clients, its sessions and the leadership. The node
// continues by itself when the disk works again. After an I/O error it must be restarted,
// because the state of the data on disk is unknown.
//
// A node checks its Dir when it starts. If the data is damaged, it logs an error with the name
// of the file, moves the data to the directory "damaged", and copies everything from the other
// nodes. Until that is complete, the node does not vote, and its Dir contains the file REBUILD.
// That file explains what to do if the cluster has no majority without this node. If the node
// is the only voter, it does not start; restore its Dir from a backup.
//
// # Time
//
// The nodes agree on a common clock ([Cluster.Now]), which determines when messages, sessions and
// wills expire. A wrong clock on one node therefore does no harm. After all nodes were down, the
// cluster calculates the downtime from the median of their clocks, or from the earlier one if two
// nodes are back. Only the end of a ban is determined by the clock of each node.
//
// # Restarts and upgrades
//
// Restart the nodes one after another. Wait until a node serves clients ([shoal.Broker.Ready])
// before you stop the next one. No data is lost, and [shoal.Broker.Shutdown] sends the clients
// to the other nodes at a limited rate.
//
// Upgrade the nodes in the same way. They communicate in the newest format that all of them
// support, including those that are offline (Status.Level). Until the last node is upgraded, each
// node can return to the old release. A release forms a cluster only with the release before it. An
// older node is refused, and the log and the status name the remedy; see docs/upgrading.md.
//
// # Security
//
// A node that listens beyond a loopback address starts only if it can authenticate the other nodes.
// Give all nodes the same secret in Config.Secrets: gossip, raft and gRPC are then encrypted, and
// both sides prove that they know it. With a certificate authority, Config.TLS and
// Config.GossipKeys together do the same.
//
// # Building
//
// The package links pebble, which depends on a library that fails to compile with Go 1.28 and
// later, with an error such as "undefined: hashFn". Build with GOTOOLCHAIN=go1.27.5, or with
// -tags untested_go_version.
//
// That library, github.com/cockroachdb/swiss, depends on internals of Go, and compiles only with
// versions that its authors have tried. With the tag and Go 1.28rc1, the tests of the stores on
// disk pass. A "toolchain" line in go.mod does not help, because it never selects an older Go.
// pebble uses cgo if there is a C compiler; Shoal's packages are built and tested without it.
//
// [discovery]: https://pkg.go.dev/github.com/shoalmq/shoal/cluster/discovery
package cluster
