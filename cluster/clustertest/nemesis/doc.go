// Package nemesis runs chaos tests. It injects random faults, derived from a seed, into a cluster
// while random clients use it, and checks the clients' records against the guarantees (package
// cluster/history).
//
//	synctest.Test(t, func(t *testing.T) {
//		c := clustertest.New(t, 3, clustertest.WithSeed(seed))
//		h := nemesis.Run(t, c, nemesis.Options{Seed: seed, Kinds: nemesis.Kinds()})
//		nemesis.Verify(t, h, fmt.Sprint("seed ", seed), history.Options{})
//	})
//
// # The clients
//
// The mix of clients is the same for every seed, and the seed decides what they do and when. There
// are publishers and subscribers of all QoS levels, with MQTT 3.1.1 and 5.0, with persistent and
// with clean sessions, and in shared groups. Some reconnect constantly to a random node, let their
// queue grow, acknowledge late, unsubscribe, connect again while the old connection is still open,
// or have wills. Others leave with a delayed will and never return, or only read the retained
// messages.
//
// All of them behave as a correct client does: they resume their session if the broker has it, and
// resend unacknowledged messages with DUP. Some wait only briefly for an acknowledgement before
// they connect elsewhere, and one acknowledges nothing at all.
//
// One message in 200 has 768 kB. There are three shared groups. All members of one have QoS 2, so
// that no message may reach two of them. The members of another never disconnect by themselves.
//
// With four of seven seeds, this package's tests also have two tenants with small limits
// (tenants.go). The checker accepts a drop only for a queue that can have filled such a limit.
//
// # The faults
//
// NewSchedule makes a Schedule from a seed: one fault after another (Kind). Afterwards all faults
// are repaired, and the cluster must recover: all clients must get their acknowledgements, and all
// messages must arrive.
//
// In this package's tests, faults of links overlap faults of nodes if the seed is odd. Clusters
// start with one, two or three nodes, and in virtual time also with five. With two of three seeds
// the nodes take a snapshot every few seconds or more often, so they start from snapshots, and a
// node that has fallen behind gets one from the leader. Cluster.Remove is called only in virtual
// time. Only processes have clusters that start as one or two nodes with a shared store.
//
// Faults are injected into a Target. Run creates one from an in-memory cluster.
// internal/dev/processtest has a Target of three processes on real sockets for RunOn, so that the
// same clients and checks also cover kill -9 and SIGSTOP.
//
// # What a seed reproduces
//
// In a synctest bubble a seed reproduces what is done to the cluster and what the clients do, at
// the same virtual times. How the cluster reacts depends on the order in which goroutines run, and
// so does the time at which a client gets its answer. A seed that failed usually fails again, but
// not always, so run it several times (go test -count). A test that fails prints the seed and the
// command that runs it again, with the same kinds of faults:
//
//	CHAOS_SEED=7 go test -tags integration ./cluster/clustertest/nemesis -run '^TestChaos$' -count=10 -failfast
//
// CHAOS_KINDS names the kinds of faults, separated by commas. TestEachFault tries each kind with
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
// CHAOS_LOG names a file for the nodes' logs, CHAOS_DIR the directory in which the clients' history
// is saved, for cluster/history/check. CHAOS_PACE stretches the time between two actions of a
// client: 0.1 is ten times the load. .ci/full runs new seeds for two minutes, and make chaos for
// CHAOSTIME, in all kinds of clusters in turn.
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
// The monotonic clocks of all nodes run at the same pace, because a synctest bubble has only one;
// Clock changes only a node's wall clock. A paused node (Pause) blocks when it reads or writes, but
// its timers keep running. A real process under SIGSTOP would instead find all its timers due at
// once when it resumes.
package nemesis
