package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/cluster/internal/network"
	"github.com/shoalmq/shoal/cluster/internal/peer"
	"github.com/shoalmq/shoal/cluster/internal/raftlog"
	"github.com/shoalmq/shoal/cluster/internal/roster"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// AttributePeer is the name of the attribute of a [shoal.Node] with the address ("host:port")
// at which other nodes reach its PeerPort. It is the only attribute that a Discovery must
// supply.
const AttributePeer = raftlog.AttributePeer

// Further attributes through which the nodes find each other.
const (
	attributeRaft   = raftlog.AttributeRaft
	attributeLevels = raftlog.AttributeLevels
	// tunnelPrefix and the name of a node form the raft address of a node with RaftOverGRPC.
	tunnelPrefix = "grpc:"
)

// Cluster connects a broker to the other nodes; pass it to [shoal.WithCluster]. Create one with
// [New]. It cannot be started a second time.
//
// Applications normally call only the methods Addr, Status, LeaveOnClose, Remove, SetSecrets and
// SetGossipKeys. The others are for the broker.
type Cluster struct {
	clockHandle
	disposableHandle
	secretsHandle

	cfg Config
	// ownLogger is set if Config has a Logger.
	ownLogger bool
	configErr error
	self      shoal.Node       // as Self returns it
	finder    atomic.Value     // see finderOf
	keyring   *network.Keyring // nil without Config.Secrets

	started      chan struct{} // closed when Start has succeeded
	closed       chan struct{} // closed when Close begins
	running      atomic.Value  // see runningOf
	level        atomic.Int64  // see FormatLevel
	addresses    peerAddresses
	leaveOnClose atomic.Bool // Close leaves the cluster

	startMu    sync.Mutex // held during Start, and while Close begins
	starts     int
	renamed    error         // the result of checkRenamed in Start
	openGossip error         // see checkGossipProtection
	stopped    chan struct{} // closed when Close is over
	closeErr   error         // the result of Close
}

var (
	_ shoal.Cluster    = (*Cluster)(nil)
	_ shoal.Yielder    = (*Cluster)(nil)
	_ shoal.Timekeeper = (*Cluster)(nil)

	_ shoal.CommandLimiter = (*Cluster)(nil)
	_ shoal.LogTaker       = (*Cluster)(nil)
	_ shoal.Reporter       = (*Cluster)(nil)
	_ shoal.NodeRemover    = (*Cluster)(nil)
)

// running has what exists only after Start.
type running struct {
	self   shoal.Node // with addresses
	mesh   *peer.Mesh
	log    *raftlog.Log
	open   bool // see isOpen
	sm     shoal.StateMachine
	roster *roster.Roster
	// current ends with replace, when a disposable replica has entered another cluster.
	current context.Context
	replace context.CancelFunc
}

// runningOf returns nil until Start has succeeded. partsOf in package shoal says why the fields of
// a Cluster do not name this type, nor finder.
func runningOf(c *Cluster) *running {
	r, _ := c.running.Load().(*running)
	return r
}

// New creates a [Cluster]. It does no I/O and starts no goroutine. If cfg is invalid,
// [shoal.New] returns the error.
func New(cfg Config) *Cluster {
	ownLogger := cfg.Logger != nil
	cfg = cfg.withDefaults()
	c := &Cluster{
		cfg: cfg, ownLogger: ownLogger,
		configErr: cfg.validate(),
		self:      cfg.node(raftlog.NewIncarnation(faults.Wall(cfg.Network))),
		started:   make(chan struct{}),
		closed:    make(chan struct{}),
		stopped:   make(chan struct{}),
		addresses: peerAddresses{live: make(map[string]string)},
	}
	if c.configErr == nil {
		c.configErr = c.deriveKeys()
	}
	c.clockHandle = clock.NewHandle(clock.Source{
		Began: c.timeBegan, System: c.systemTime, Simulation: faults.SimulationOf(cfg.Network),
	})
	c.secretsHandle = clusterapi.NewSecretsHandle(c.fingerprints)
	if cfg.Disposable {
		makeDisposable(c)
	}
	c.finder.Store(newFinder(c))
	return c
}

// TakeLogger implements shoal.LogTaker. It has no effect if Config.Logger is set.
func (c *Cluster) TakeLogger(l *slog.Logger) {
	c.startMu.Lock()
	defer c.startMu.Unlock()
	if !c.ownLogger && c.starts == 0 {
		c.cfg.Logger = l
		if c.keyring != nil {
			c.keyring.SetLogger(l)
		}
		c.finder.Store(newFinder(c))
	}
}

// Self returns the description of this node, and an error if the Config is invalid. The node
// has the attributes with its addresses only after Start.
func (c *Cluster) Self() (shoal.Node, error) {
	n := c.self
	if r := runningOf(c); r != nil {
		n = r.log.Self()
	}
	n.Attributes = maps.Clone(n.Attributes)
	return n, c.configErr
}

// Addr returns the address at which other nodes reach this one: for Config.Join, or, with
// Config.Discovery, for the list of the Discovery. Before Start it returns "".
func (c *Cluster) Addr() string {
	r := runningOf(c)
	if r == nil {
		return ""
	}
	if finderOf(c).gossip == nil {
		return r.self.Attributes[AttributePeer]
	}
	addr, err := finderOf(c).gossip.Listen()
	if err != nil {
		return ""
	}
	return addr
}

// Run implements shoal.Discovery. It waits for Start, and returns an error if Close is called
// first.
func (c *Cluster) Run(ctx context.Context, _ shoal.Node, update func(live []shoal.Node)) error {
	select {
	case <-c.started:
	case <-c.closed:
		return shoal.ErrClosed
	case <-ctx.Done():
		return nil
	}
	for {
		r := runningOf(c)
		if err := r.discover(ctx, update); err != nil || runningOf(c) == r {
			return err
		}
	}
}

// discover reports the live nodes until ctx ends, or r is replaced.
func (r *running) discover(ctx context.Context, update func(live []shoal.Node)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.current, cancel)()
	return r.roster.Run(ctx, r.log.Self(), update)
}

// Start implements shoal.Replicator.
func (c *Cluster) Start(ctx context.Context, self shoal.Node, sm shoal.StateMachine) error {
	if c.configErr != nil {
		return c.configErr
	}
	c.startMu.Lock()
	defer c.startMu.Unlock()
	if c.isClosed() {
		return shoal.ErrClosed
	}
	if p := replicaOf(c); p != nil && !p.taken.Load() {
		return errHidden
	}
	c.starts++
	if c.starts > 1 {
		return shoal.ErrStarted
	}
	if self.Name != c.cfg.Name {
		return fmt.Errorf("cluster: started as node %q, but configured as %q", self.Name,
			c.cfg.Name)
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if c.cfg.MayCreate == nil && !clusterapi.HasSharedStore(ctx) {
		c.renamed = c.cfg.checkRenamed()
	}
	r, err := start(c, self, clusterapi.Connect(ctx, sm, c.FormatLevel))
	if err != nil {
		return fmt.Errorf("cluster: starting node %s: %w", self.Name, err)
	}
	c.running.Store(r)
	close(c.started)
	found := "gossip"
	if finderOf(c).gossip == nil {
		found = "discovery"
	}
	c.cfg.Logger.Info("cluster node started", "node", self.Name, found, c.Addr(),
		attributeRaft, r.self.Attributes[attributeRaft], AttributePeer,
		r.self.Attributes[AttributePeer])
	c.logSecurity(r.open)
	return nil
}

// start binds all ports and creates the parts of the node.
func start(c *Cluster, self shoal.Node, sm shoal.StateMachine) (_ *running, err error) {
	var undo []func() error
	defer func() {
		if err != nil {
			for _, u := range slices.Backward(undo) {
				err = errors.Join(err, u())
			}
		}
	}()
	join, err := finderOf(c).listen(c.cfg.Logger)
	if err != nil {
		return nil, err
	}
	undo = append(undo, finderOf(c).close)
	peerListener, peerAddr, err := c.listen(c.cfg.PeerPort, c.cfg.AdvertisePeerPort)
	if err != nil {
		return nil, portError(c.cfg.Logger, "PeerPort", err)
	}
	if err := c.cfg.checkProtection(); err != nil && !isInMemory(peerListener) {
		return nil, errors.Join(fmt.Errorf("cluster.Config.Secrets: %w", err), peerListener.Close())
	}
	if c.isReachable(peerListener) {
		c.openGossip = c.cfg.checkGossipProtection()
	}
	// A node that knows no other one can only create a cluster.
	if c.openGossip != nil && len(c.cfg.Join) == 0 && (c.cfg.Bootstrap || c.cfg.ExpectNodes == 1) {
		return nil, errors.Join(c.openGossip, peerListener.Close())
	}
	h := &handler{sm: sm}
	mesh := peer.New(peer.Config{
		Self: self.Name, Boot: rand.Uint64(), Listener: c.withTLS(peerListener),
		Dial: c.dialer(), Handler: h, Logger: c.cfg.Logger, Levels: format.LevelsOf(c.cfg.Network),
		Level: h.level,
	})
	undo = append(undo, func() error { mesh.Close(); return nil })
	rc := raftlog.Config{
		Dir: c.cfg.Dir, Disk: faults.DiskOf(c.cfg.Network),
		Simulation: faults.SimulationOf(c.cfg.Network),
		Bootstrap:  c.cfg.Bootstrap, ExpectNodes: c.cfg.ExpectNodes, SM: sm, Logger: c.cfg.Logger,
		Peers: &peers{
			self: self.Name, mesh: mesh, addresses: &c.addresses, roster: finderOf(c).roster,
		},
		OnNewIncarnation: finderOf(c).announceIncarnation,
		Unreached:        finderOf(c).unreached, WrongPort: c.wrongPort, Join: join,
		IsUnknown: finderOf(c).isUnknown, WrongSecret: c.wrongSecret, Dial: dialRaft(c, mesh),
		LeaseDuration: c.cfg.LeaseDuration, HeartbeatTimeout: c.cfg.HeartbeatTimeout,
		ElectionTimeout: c.cfg.ElectionTimeout,
		RemoveLostAfter: c.cfg.RemoveLostAfter, Voters: c.cfg.Voters,
		Levels: format.LevelsOf(c.cfg.Network), SnapshotEntries: c.cfg.SnapshotEntries,
		SnapshotBytes: c.cfg.SnapshotBytes, NoLazySync: c.cfg.NoLazySync,
		MayCreate: c.mayCreate,
		OnLevel:   func(level int) { c.level.Store(int64(level)) },
	}
	if p := replicaOf(c); p != nil {
		rc.Disposable = &raftlog.Disposable{
			Founds: p.founds, Level: disposableLevel, WhyNoLeader: p.whyNoLeader,
		}
	}
	if c.cfg.RaftOverGRPC {
		rc.Addr = tunnelPrefix + self.Name
		rc.Accept = mesh.AcceptTunnel
		rc.CloseListener = func() error { return nil }
	} else {
		l, addr, err := c.listen(c.cfg.RaftPort, c.cfg.AdvertiseRaftPort)
		if err != nil {
			return nil, portError(c.cfg.Logger, "RaftPort", err)
		}
		l = c.withTLS(l)
		undo = append(undo, func() error { _ = l.Close(); return nil })
		rc.Addr = addr
		rc.Accept = l.Accept
		rc.CloseListener = l.Close
	}
	self.Incarnation = cmp.Or(self.Incarnation, c.self.Incarnation)
	self.Attributes = withAddresses(self.Attributes,
		shoal.Node{Attributes: map[string]string{AttributePeer: peerAddr, attributeRaft: rc.Addr}})
	rc.Self = self
	mesh.Start()
	log, err := raftlog.Start(rc)
	if err != nil {
		return nil, err
	}
	h.log.Store(log)
	r := &running{
		self: self, mesh: mesh, log: log, open: c.isOpen(peerListener), sm: sm,
		roster: finderOf(c).roster,
	}
	r.current, r.replace = context.WithCancel(context.Background())
	finderOf(c).owner.Store(r)
	return r, nil
}

// listen opens a listener and returns the address at which other nodes reach it.
func (c *Cluster) listen(port, advertised int) (net.Listener, string, error) {
	l, err := c.cfg.Network.Listen(net.JoinHostPort(c.cfg.BindIP, strconv.Itoa(max(port, 0))))
	if err != nil {
		return nil, "", err
	}
	addr := l.Addr().String()
	if c.cfg.AdvertiseIP != "" || advertised != 0 {
		ap, err := netip.ParseAddrPort(addr)
		if err != nil {
			return nil, "", errors.Join(err, l.Close())
		}
		ip := ap.Addr().String()
		announced := int(ap.Port())
		ip = cmp.Or(c.cfg.AdvertiseIP, ip)
		announced = cmp.Or(advertised, announced)
		addr = net.JoinHostPort(ip, strconv.Itoa(announced))
	}
	return l, addr, nil
}

// dialRaft returns a function that connects to the raft address that another node has
// announced.
func dialRaft(c *Cluster, mesh *peer.Mesh) func(context.Context, string) (net.Conn, error) {
	dial := c.dialer()
	return func(ctx context.Context, addr string) (net.Conn, error) {
		if name, ok := strings.CutPrefix(addr, tunnelPrefix); ok {
			return mesh.DialTunnel(ctx, name)
		}
		return dial(ctx, addr)
	}
}

func withAddresses(attributes map[string]string, from shoal.Node) map[string]string {
	a := maps.Clone(attributes)
	if a == nil {
		a = make(map[string]string)
	}
	for _, k := range []string{AttributePeer, attributeRaft} {
		a[k] = from.Attributes[k]
	}
	return a
}

// Remove removes a failed node from the cluster at once, instead of after Config.RemoveLostAfter,
// so that it no longer counts for the majority. The node must not be running; Remove returns an
// error if it answers. If it starts again later, it can join like any other node.
//
// Remove can be called on any other node. It retries until ctx ends if there is no leader, or
// if the cluster has not noticed yet that the node is gone, so use a ctx with a deadline. It
// returns nil if the cluster does not know the node.
func (c *Cluster) Remove(ctx context.Context, node string) error {
	r := runningOf(c)
	if r == nil {
		return shoal.ErrNotStarted
	}
	if err := r.log.Remove(ctx, node); err != nil {
		return fmt.Errorf("cluster: removing node %s: %w", node, err)
	}
	return nil
}

// LeaveOnClose makes the next shutdown permanent: this node gives up its vote and leaves the
// cluster. Without it, the cluster expects a node that was shut down to return soon. A node that
// has left may still be started again later. LeaveOnClose may be called before Start.
//
// [shoal.Broker.Shutdown] then returns an error if the cluster does not confirm the removal within
// a few seconds. In that case, call [Cluster.Remove] on another node. A node cannot leave while
// others are offline and the rest would have no majority without it: remove those first.
//
// Any number of nodes may leave at once. If all do, the last one remains the cluster's only member,
// and its Dir has the data.
func (c *Cluster) LeaveOnClose() { c.leaveOnClose.Store(true) }

// Close implements shoal.Replicator. It returns within a few seconds. Further calls wait for
// the first one and return its error. The caller must also end the context of Run.
func (c *Cluster) Close() error {
	if c.beginClose() {
		if r := runningOf(c); r != nil {
			if c.leaveOnClose.Load() {
				r.log.LeaveOnClose()
			}
			c.closeErr = r.log.Close()
			r.mesh.Close()
		}
		if p := replicaOf(c); p != nil {
			p.closing.Wait()
		}
		c.closeErr = errors.Join(c.closeErr, finderOf(c).close())
		close(c.stopped)
	}
	<-c.stopped
	return c.closeErr
}

// beginClose returns true for the first call. It waits for a Start that is in progress.
func (c *Cluster) beginClose() bool {
	c.startMu.Lock()
	defer c.startMu.Unlock()
	if c.isClosed() {
		return false
	}
	close(c.closed)
	return true
}

func (c *Cluster) isClosed() bool { return syncx.IsClosed(c.closed) }
