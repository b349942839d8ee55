package cluster

import (
	"cmp"
	"crypto/tls"
	"log/slog"
	"maps"
	"math"
	"strconv"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/cluster/internal/network"
)

// Network opens the connections between nodes. The default uses real sockets; package
// cluster/clustertest/memnet has one in memory for tests. A Network may also implement
// [Resolver] for the names in Config.Join.
type Network = network.Network

// Resolver looks up host names. LookupHost returns all addresses of a host.
type Resolver = network.Resolver

// The defaults of [Config].
const (
	DefaultBindIP           = "127.0.0.1"
	DefaultGossipPort       = 7946
	DefaultLeaseDuration    = 1300 * time.Millisecond
	DefaultHeartbeatTimeout = 350 * time.Millisecond
	DefaultElectionTimeout  = 350 * time.Millisecond
	DefaultRemoveLostAfter  = 10 * time.Minute
	DefaultVoters           = 5
	DefaultSnapshotEntries  = 8192
	DefaultSnapshotBytes    = 64 << 20
)

// AnyPort means any free port. It is a value for the ports in [Config]. [Cluster.Addr] returns the
// address that was chosen for gossip.
const AnyPort = -1

// The distances of the default RaftPort and PeerPort from GossipPort.
const (
	raftAboveGossip = 1000
	peerAboveGossip = 10000
)

// maxName limits the length of Config.Name, so that the description of a node fits into a
// gossip packet.
const maxName = 64

// Config is the configuration of a node. Name is required. A node also needs Bootstrap, ExpectNodes
// or Join, unless other nodes join it. A stateless replica (Disposable) needs none of them.
type Config struct {
	// Name identifies this node. It must be unique in the cluster and stay the same after a
	// restart. It has up to 64 printable characters without spaces.
	//
	// If two nodes have the same name, the first one keeps it, and both log an error. The
	// second one waits until the first has not been seen for a few seconds. The same applies to
	// a node that was killed and restarts at another address.
	Name string
	// Join has the gossip addresses ("host:port") of other nodes. One address of a running node
	// is enough. The list may include this node, so that all nodes can have the same list. If a
	// host name has several addresses, all of them are tried.
	//
	// The node repeats its attempts every half second for as long as it runs. The nodes may
	// therefore start in any order, and may return with other addresses.
	Join []string
	// Discovery replaces gossip as the way to find other nodes. Package discovery has
	// implementations for a static list and for DNS. The default is gossip.
	//
	// A Discovery of your own has to supply only the address of each node's PeerPort, as
	// AttributePeer. It may list nodes that do not run; this node contacts each address twice a
	// second to find out. Each node must know the addresses of all nodes. The method Run is
	// called after the ports are bound, with the complete description of this node. It is
	// called again if it returns before its context ends. If the Discovery has a method
	// Validate() error, New calls it and returns its error.
	//
	// Join, Resolver and GossipKeys must be empty with a Discovery, and GossipPort is not
	// opened.
	Discovery shoal.Discovery
	// Resolver looks up the host names in Join, for example a [net.Resolver]. The default is
	// Network if it has a method LookupHost, or else the resolver of the operating system.
	Resolver Resolver
	// Bootstrap makes this node create a new cluster if it has no data and finds no existing
	// cluster. Set it on exactly one node. The node looks for an existing cluster for one or
	// two seconds, or for ten seconds if it cannot reach all addresses in Join. With gossip on a
	// loopback address, a quarter of a second is enough if no other node calls.
	//
	// A node whose data is gone, because it has no Dir or because that was deleted, also creates
	// a new cluster if it restarts while it is cut off from the existing one. ExpectNodes does
	// not have this risk.
	//
	// If two clusters were created by mistake, they do not merge. Their nodes log an error that
	// says which cluster to keep.
	Bootstrap bool
	// ExpectNodes is an alternative to Bootstrap. It is the number of nodes that create a new
	// cluster together, as soon as that many nodes without data see each other. All of them
	// must have the same number. Nodes that are added later may have it as well: they join the
	// existing cluster. A node with data in Dir never creates another one.
	//
	// Two clusters can only be created by mistake if twice as many nodes start while the
	// network is split into halves.
	ExpectNodes int
	// MayCreate is called whenever this node has found no cluster, and is about to create one,
	// alone or with others. If it returns an error, the node goes on looking for a cluster, and
	// gives that error as the reason why it does not serve. It must not block.
	//
	// The default protects a node that was renamed. If Dir contains Name, as in "data/c01", the
	// node creates no cluster while the same path with another name has a log, unless the nodes
	// share a store.
	MayCreate func() error
	// Dir is the directory for the replicated log, its snapshots, and the backlogs of persistent
	// sessions. If it is empty, they are kept in memory. A node that restarts then copies
	// everything from the other nodes, and all data is lost when all nodes are down at once. So a
	// node without Dir needs a shared store, or [shoal.WithMemoryOnly].
	Dir string
	// NoLazySync syncs retained QoS 0 messages to the disk after 50 ms, like all other entries of
	// the log. By default they may wait for 250 ms, which reduces wear on flash memory. With the
	// durability fsync, all entries are synced at once.
	NoLazySync bool
	// ServerReference is the address at which MQTT clients reach this node ("host:port"). It
	// may be empty. When another node stops, it sends its clients here.
	ServerReference string
	// Witness makes this node vote and keep the replicated log, without serving clients, so that
	// two servers and a small third machine survive the failure of either server. See the section
	// Witnesses of the package documentation. ServerReference has no effect on a witness.
	Witness bool
	// Attributes is information about this node for the application's own use, such as a zone or a
	// version. Status.Nodes has it on all nodes. The names "raft", "peer", "levels", "run" and
	// "sessions" are reserved. The complete description of a node can have at most 512 bytes.
	Attributes map[string]string

	// BindIP is the IP address on which this node listens for other nodes. The default is
	// DefaultBindIP, which only nodes on the same machine can reach.
	BindIP string
	// AdvertiseIP is the IP address at which other nodes reach this one. The default is BindIP.
	// It is required if BindIP is "0.0.0.0" or "::".
	AdvertiseIP string
	// GossipPort (TCP and UDP), RaftPort (TCP) and PeerPort (TCP, for gRPC) are the ports on
	// which this node listens for other nodes. If several nodes run on one machine, each needs
	// its own ports. [AnyPort] means any free port.
	//
	// The defaults are 7946 for GossipPort, GossipPort + 1000 (8946) for RaftPort, and
	// GossipPort + 10000 (17946) for PeerPort. If GossipPort is AnyPort, the others are as
	// well.
	GossipPort, RaftPort, PeerPort int
	// AdvertiseGossipPort, AdvertiseRaftPort and AdvertisePeerPort are the ports at which other
	// nodes reach this one. Set them if they differ from the ports above, for example because
	// of a container's port mapping.
	AdvertiseGossipPort, AdvertiseRaftPort, AdvertisePeerPort int
	// RaftOverGRPC sends the traffic of raft through PeerPort. RaftPort is then not opened.
	RaftOverGRPC bool
	// Secrets encrypts gossip, raft and gRPC, and excludes everybody who lacks the secret. It is
	// normally one secret, the same on all nodes: at least 32 random characters, as "shoalctl
	// secret" or "openssl rand -hex 32" prints them. A weak or empty secret is an error.
	//
	// A node uses the first secret, and accepts all. [Cluster.SetSecrets] changes them while it
	// runs. The word "none" stands for plain text, so that an unencrypted cluster can switch to a
	// secret S in three rolling restarts: with {"none", S}, with {S, "none"}, and with {S}.
	//
	// Unless BindIP is a loopback address, a node starts only with Secrets or TLS. With {"none"}, it
	// starts in plain text and logs a warning: whoever reaches its ports then controls the cluster.
	Secrets []string
	// TLS and GossipKeys are the alternative to Secrets for those who have a certificate authority.
	// TLS encrypts the traffic of raft and gRPC, and requires a certificate on both sides. The
	// certificate of each node must be valid for servers and clients, for the name
	// TLS.ServerName, and be signed by one of TLS.RootCAs. To renew certificates without a
	// restart, set GetCertificate and GetClientCertificate.
	//
	// All nodes must have TLS, or none. The default is plain text. TLS does not apply to
	// gossip, so beyond a loopback address a node creates a new cluster only with GossipKeys too,
	// with a Discovery, or with the Secrets {"none"}.
	TLS *tls.Config
	// GossipKeys encrypts gossip and excludes nodes without a matching key. A key has 16, 24 or
	// 32 bytes. The first key is used to encrypt, and all keys are tried to decrypt.
	// [Cluster.SetGossipKeys] changes them while the node runs.
	//
	// All nodes must have keys, or none. The default is plain text. The keys do not protect
	// raft and gRPC; see TLS.
	GossipKeys [][]byte
	// Network opens the connections to other nodes. The default uses the sockets of the
	// operating system.
	Network Network
	// Logger receives the log of the cluster: a line at level Info when a node joins or fails, and
	// when the leader changes. The messages of raft and memberlist have level Debug. The default is
	// the logger of the broker.
	Logger *slog.Logger

	// LeaseDuration is how long a node continues to serve clients without contact to the leader. It
	// also determines how soon other nodes take over from a failed node. It must be the same on all
	// nodes. Default DefaultLeaseDuration.
	//
	// Go has no goroutine priorities, so with 100 busy goroutines for each processor, every step of
	// a renewal waits a second or two. The node then logs "this node has lost its lease, because
	// its process was too busy or suspended". Set about 15 times the longest wait, here 30 s. A
	// failover then takes that long too, and an election up to half as long. Stop all nodes for
	// this change.
	LeaseDuration time.Duration
	// HeartbeatTimeout and ElectionTimeout are the timeouts of raft. Defaults
	// DefaultHeartbeatTimeout and DefaultElectionTimeout. If neither is set, both are at least a
	// quarter of LeaseDuration.
	HeartbeatTimeout, ElectionTimeout time.Duration
	// RemoveLostAfter is how long the cluster waits for a node that has failed or stopped before it
	// removes the node; see the section Voters of the package documentation. A negative value means
	// forever. Other nodes take over its sessions, and a spare node takes over its vote, long
	// before that. A removed node may return, with or without its data. The time starts again when
	// the leader changes. Default DefaultRemoveLostAfter.
	RemoveLostAfter time.Duration
	// Voters is the maximum number of nodes that vote, an odd number. Further nodes are spares:
	// they serve clients as well, and replace voters that stop or fail. With five voters, the
	// cluster survives the loss of two nodes at once. More voters make all changes slower. It
	// should be the same on all nodes. Default DefaultVoters.
	Voters int
	// SnapshotEntries and SnapshotBytes say how much the log may grow before the node takes a
	// snapshot. The limit that is reached first applies, but after a snapshot of more than 8 MiB,
	// SnapshotEntries applies only to a log of about that size. Small snapshots are taken earlier,
	// from a quarter of SnapshotBytes. After a large snapshot, the log may always grow by half of
	// its size. While another node catches up, the log of the leader may grow by twice the sum of
	// SnapshotBytes and the size of a snapshot, or by 32 MiB if that is more.
	// Defaults DefaultSnapshotEntries and DefaultSnapshotBytes.
	SnapshotEntries, SnapshotBytes uint64

	// Disposable makes this node one of any number of stateless replicas without a disk, which
	// share a store ([shoal.WithStorage]). It finds the running cluster through the store, or
	// creates it, and leaves it when it stops. If the majority is lost, the replicas that remain
	// disconnect their clients, and form the cluster again from the store after about twelve
	// seconds.
	//
	// On an empty store, the first replica waits ten seconds before it creates the cluster. Give
	// the cluster a name with [shoal.WithClusterName].
	//
	// Set Secrets, and BindIP unless all replicas are on one machine. On a loopback address, the
	// ports are AnyPort by default. There is no gossip. The name of the replica is Name, or else
	// that of the host, with a random suffix. The default of RemoveLostAfter is ten seconds. Dir,
	// Join, Discovery, Bootstrap, ExpectNodes and Witness must not be set.
	Disposable bool
}

// withDefaults replaces zero fields by their defaults.
func (c Config) withDefaults() Config {
	c.BindIP = cmp.Or(c.BindIP, DefaultBindIP)
	if c.Disposable {
		c.setDisposableDefaults()
	}
	c.GossipPort = cmp.Or(c.GossipPort, DefaultGossipPort)
	c.RaftPort = cmp.Or(c.RaftPort, portAbove(c.GossipPort, raftAboveGossip))
	c.PeerPort = cmp.Or(c.PeerPort, portAbove(c.GossipPort, peerAboveGossip))
	c.LeaseDuration = cmp.Or(c.LeaseDuration, DefaultLeaseDuration)
	if c.HeartbeatTimeout == 0 && c.ElectionTimeout == 0 {
		// A leader steps down after HeartbeatTimeout, and grants no lease then, however long.
		c.HeartbeatTimeout = max(DefaultHeartbeatTimeout, c.LeaseDuration/4)
		c.ElectionTimeout = max(DefaultElectionTimeout, c.LeaseDuration/4)
	}
	c.HeartbeatTimeout = cmp.Or(c.HeartbeatTimeout, DefaultHeartbeatTimeout)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, DefaultElectionTimeout)
	c.RemoveLostAfter = cmp.Or(c.RemoveLostAfter, DefaultRemoveLostAfter)
	c.Voters = cmp.Or(c.Voters, DefaultVoters)
	c.SnapshotEntries = cmp.Or(c.SnapshotEntries, DefaultSnapshotEntries)
	c.SnapshotBytes = cmp.Or(c.SnapshotBytes, DefaultSnapshotBytes)
	if c.Network == nil {
		c.Network = network.Real{}
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	return c
}

func portAbove(gossip, by int) int {
	if gossip < 0 {
		return gossip
	}
	return gossip + by
}

// largestNode is this node with addresses as long as they can become.
func (c Config) largestNode() shoal.Node {
	const longest = "[ffff:ffff:ffff:ffff:ffff:ffff:255.255.255.255]:65535"
	n := c.node(1 << 63)
	n.Attributes[AttributePeer], n.Attributes[attributeRaft] = longest, longest
	n.Attributes[shoal.AttributeRun] = strconv.FormatUint(math.MaxUint64, 36)
	n.Attributes[shoal.AttributeSessions] = shoal.SessionsInLog // the longer one
	return n
}

// node returns this node without its addresses.
func (c Config) node(incarnation uint64) shoal.Node {
	n := shoal.Node{
		Name: c.Name, Incarnation: incarnation, ServerReference: c.ServerReference,
		Attributes: make(map[string]string),
	}
	maps.Copy(n.Attributes, c.Attributes)
	n.Attributes[attributeLevels] = format.LevelsOf(c.Network).String()
	if c.Witness {
		n.ServerReference = ""
		n.Attributes[shoal.AttributeSessions] = shoal.SessionsNone
	}
	return n
}
