// Package nemesis gives a cluster under test a hard time and proves that its clients did not
// notice more than they have to: random faults, from a seed, against random clients, whose
// records are checked against the guarantees (package cluster/history).
//
//	synctest.Test(t, func(t *testing.T) {
//		c := clustertest.New(t, 3, clustertest.WithSeed(seed))
//		h := nemesis.Run(t, c, nemesis.Options{Seed: seed, Kinds: nemesis.Kinds()})
//		nemesis.Verify(t, h, fmt.Sprint("seed ", seed), history.Options{})
//	})
//
// # The clients
//
// The same for every seed: publishers and subscribers of all QoS, of MQTT 3.1.1 and 5.0, with
// persistent sessions and others that end with their connections, shared groups, clients that come
// back every moment, on a random node, that let their queue grow, acknowledge late, unsubscribe,
// connect anew while the old connection is still there, have wills; leavers with delayed wills who
// never return; and visitors who read the retained messages. They do what a correct client does:
// they go on with their session when the broker has it and send again, with DUP, what was not
// acknowledged. Some do not wait long for an acknowledgement before they connect elsewhere, and one
// acknowledges nothing at all. What they do and when follows from the seed.
//
// One message in 200 has 768 kB. There are three shared groups. All members of one have QoS 2, so
// that no message may reach two of them. The members of another never disconnect by themselves.
//
// With four of seven seeds, this package's tests also have two tenants with small limits
// (tenants.go). The checker accepts a drop only for a queue that can have filled such a limit.
//
// # The faults
//
// NewSchedule makes a Schedule from a seed: one fault after another (Kind). Afterwards the
// cluster is made well, and must be well: all clients must get their acknowledgements, and
// all messages must arrive.
//
// In this package's tests, faults of links overlap faults of nodes if the seed is odd. Clusters
// begin with one, two or three nodes, and in virtual time also with five. With two of three seeds
// the nodes take a snapshot every few seconds or more often, so they start from snapshots, and a
// node that has fallen behind gets one from the leader. Cluster.Remove is called only in virtual
// time. Only processes have clusters that begin as one or two nodes with a shared store.
//
// Faults happen to a Target. Run makes one of a cluster in memory; examples/cluster has one
// of three processes on real sockets, for RunOn, where the same clients and the same checks
// see kill -9 and SIGSTOP.
//
// # What a seed repeats
//
// In a synctest bubble a seed repeats what is done to the cluster and what the clients do, at
// the same virtual times. What the cluster makes of it depends on the order in which
// goroutines run, and so does when a client has its answer. A seed that failed fails again
// mostly, not always: run it several times (go test -count). A test that fails prints the
// seed and the command that runs it again, with the same kinds of faults:
//
//	CHAOS_SEED=7 go test -tags integration ./cluster/clustertest/nemesis -run '^TestChaos$' -count=10 -failfast
//
// CHAOS_KINDS names the kinds of faults, with commas between. TestEachFault tries each kind with
// one of the clusters in topologies_test.go, or with all of them if CHAOS_ALL is set.
//
// TestChaosOfStoreHistories has a store that returns empty, goes back to an older copy or has two
// primaries, while a node starts, stops or stands still. Each run with a shared store also fails if
// the health is ok while nothing is acknowledged.
//
// TestChaosOfStreams adds two streams, of which one is always full, and checks what their readers
// get (streams_test.go). TestChaosOfStreamsInHistories does so while the store loses data.
//
// TestChaosOfPowerCuts has mostly power cuts. It fails with CHAOS_DURABILITY=quorum.
//
// CHAOS_LATENCY=1 sets Options.Latency in all tests.
//
// CHAOS_LOG names a file for the nodes' logs, CHAOS_DIR the directory that the clients'
// history is left in, for cluster/history/check. CHAOS_PACE stretches the time between two acts
// of a client: 0.1 is ten times the load. .ci/full runs new seeds for two minutes, and
// make chaos for CHAOSTIME, in all kinds of clusters in turn.
//
// Some faults show only when goroutines really run in parallel: run more test processes than there
// are cores, each with a GOMAXPROCS of at least 2. A seed does not determine the pauses of make
// chaos-pauses, so such a seed seldom fails twice; derive the cause from the history. A seed that
// never ends means a busy goroutine, since virtual time then stands still.
//
// TestRandomLifeOfASingleNode in internal/tests/brokertest does the same for a single broker that
// is killed or stopped, and whose store fails.
//
// # What it cannot do
//
// All nodes' monotonic clocks run at the same pace: in a bubble there is one; Clock sets what
// a node sees on its wall. A paused node (Pause) stands still where it reads or writes, but
// its timers run: a process under SIGSTOP finds all of them due at once when it goes on.
package nemesis
