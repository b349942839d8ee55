package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/cluster/internal/network"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

const (
	joinInterval  = 500 * time.Millisecond
	leaveTimeout  = 500 * time.Millisecond
	dialTimeout   = time.Second
	lookupTimeout = 2 * time.Second
	pushPull      = 10 * time.Second
	// forgetAfter is how long the address of a node that has disappeared is contacted.
	forgetAfter = 24 * time.Hour
	// warnAloneAfter is how long a node finds no other one before it logs that. warnAloneAgain is
	// the time until it logs it again.
	warnAloneAfter = 10 * time.Second
	warnAloneAgain = 5 * time.Minute
)

// MaxMeta is the maximum size of a node's description in gossip, in bytes.
const MaxMeta = memberlist.MetaMaxSize

// Config is the configuration of a Gossip.
type Config struct {
	Network     network.Network
	IP          string
	Port        int // 0 means any free port
	AdvertiseIP string
	// AdvertisePort is the announced port, if it differs from the bound one.
	AdvertisePort int
	Join          []string // "host:port"
	// Resolver resolves the names in Join. Default: the Network, if it implements the interface,
	// and otherwise the operating system's resolver.
	Resolver network.Resolver
	// the first encrypts, all are tried to decrypt; without keys, gossip is plain text
	Keys [][]byte
	// AcceptPlain and SendPlain allow plain text in spite of Keys.
	AcceptPlain, SendPlain bool
	// Refused is called for gossip that this node or the other cannot decrypt. Default: a warning.
	Refused func(detail string)
	Logger  *slog.Logger
	// Describe returns the current description of this node. It is called with memberlist's locks
	// held. Default: the node that is passed to Run.
	Describe func() shoal.Node
	// Serves reports whether this node serves clients. It may be nil.
	Serves func() bool
	// IsConnected reports whether this node has an open connection to another one. It may be nil.
	IsConnected func(node string) bool
}

// Gossip finds the other nodes.
type Gossip struct {
	lookups      *guard.Driver // for panics of the Resolver
	cfg          Config
	changed      chan struct{} // capacity 1
	addressFound chan struct{} // capacity 1; wakes announceOnLoopback

	encrypts  bool         // there are keys
	refusedAt atomic.Int64 // when a wrong key was last logged, in Unix nanoseconds

	mu        sync.Mutex
	transport *transport
	members   *memberlist.Memberlist
	ring      *memberlist.Keyring // nil without keys

	foundMu sync.Mutex            // memberlist reports members while mu is held
	found   map[string]memberInfo // by the name in memberlist
	// unreached are the addresses in Join at which there is no member.
	unreached []string
	resolved  []string // all addresses in Join

	reported map[string]bool // members whose description cannot be read; only for watch
}

// memberInfo is a copy of what memberlist has reported about a member, because memberlist changes
// the original.
type memberInfo struct {
	meta []byte
	addr string
}

// New returns a Gossip. It does no I/O.
func New(cfg Config) *Gossip {
	return &Gossip{
		cfg: cfg, changed: make(chan struct{}, 1), found: make(map[string]memberInfo),
		unreached: slices.Clone(cfg.Join), reported: make(map[string]bool),
		encrypts: len(cfg.Keys) > 0, addressFound: make(chan struct{}, 1),
		lookups: &guard.Driver{Name: "Resolver", Log: cfg.Logger},
	}
}

// CheckMeta returns an error if the description of a node is too large for gossip.
func CheckMeta(n shoal.Node) error {
	if size := len(format.AppendNode(nil, n)); size > MaxMeta {
		return fmt.Errorf("name, server reference and attributes of node %s take %d bytes; gossip carries %d", n.Name, size, MaxMeta)
	}
	return nil
}

// Listen binds the port and returns the announced address. If it is not called, Run binds the port.
func (g *Gossip) Listen() (string, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.transport == nil {
		guarded := network.Guard(g.cfg.Network, g.cfg.Logger)
		t, err := newTransport(guarded, g.cfg.IP, g.cfg.Port, g.cfg.AdvertiseIP,
			g.cfg.AdvertisePort)
		if err != nil {
			return "", fmt.Errorf("listen for gossip: %w", err)
		}
		g.transport = t
	}
	return g.transport.advertise.String(), nil
}

// Unreached returns the addresses in Config.Join at which there is no member.
func (g *Gossip) Unreached() []string {
	g.foundMu.Lock()
	defer g.foundMu.Unlock()
	return slices.Clone(g.unreached)
}

// Close closes the port if Run was not called.
func (g *Gossip) Close() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.transport == nil || g.members != nil {
		return nil
	}
	t := g.transport
	g.transport = nil
	return t.Shutdown()
}

// Announce sends the new description of this node to the others.
func (g *Gossip) Announce() {
	g.mu.Lock()
	m := g.members
	g.mu.Unlock()
	if m != nil {
		// The description is sent in any case. The timeout only limits how long this call waits,
		// which would be forever if this node is leaving.
		_ = m.UpdateNode(time.Nanosecond)
	}
	g.notify()
}

// Run implements shoal.Discovery with one exception: if several processes have the same name, it
// reports all of them. Package roster chooses one.
func (g *Gossip) Run(ctx context.Context, self shoal.Node, update func(live []shoal.Node)) error {
	if err := CheckMeta(self); err != nil {
		return err
	}
	if _, err := g.Listen(); err != nil {
		return err
	}
	if g.cfg.Describe == nil {
		g.cfg.Describe = func() shoal.Node { return self }
	}
	m, err := g.start(self)
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	joinCtx, cancel := context.WithCancel(ctx)
	wg.Go(func() { g.join(joinCtx, m) })
	wg.Go(func() { g.announceOnLoopback(joinCtx, m) })
	g.watch(ctx, update)
	cancel()
	err = m.Leave(leaveTimeout)
	if err != nil {
		g.cfg.Logger.Debug("leaving gossip", "error", err)
	}
	_ = g.transport.Shutdown() // cancels connection attempts of a join
	wg.Wait()
	return m.Shutdown()
}

func (g *Gossip) start(self shoal.Node) (*memberlist.Memberlist, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.members != nil {
		return nil, shoal.ErrStarted
	}
	c := memberlist.DefaultLANConfig()
	c.Name = self.Name + "#" + strconv.FormatUint(self.Incarnation, 36)
	c.Transport = g.transport
	c.AdvertisePort = int(g.transport.advertise.Port())
	c.BindPort = c.AdvertisePort
	c.Logger = newMemberlistLog(g)
	c.Delegate = (*delegate)(g)
	c.Events = (*delegate)(g)
	c.TCPTimeout = dialTimeout
	c.PushPullInterval = pushPull
	c.ProbeInterval = 500 * time.Millisecond
	c.ProbeTimeout = 300 * time.Millisecond
	c.GossipInterval = 100 * time.Millisecond
	c.EnableCompression = false
	ring, err := g.keyring()
	if err != nil {
		return nil, err
	}
	c.Keyring = ring
	g.ring = ring
	c.GossipVerifyIncoming, c.GossipVerifyOutgoing = !g.cfg.AcceptPlain, !g.cfg.SendPlain
	g.transport.start()
	m, err := memberlist.Create(c)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("gossip cannot start: %w", err), g.transport.Shutdown())
	}
	g.members = m
	return m, nil
}

func (g *Gossip) notify() {
	syncx.Notify(g.changed)
	syncx.Notify(g.addressFound)
}

// watch reports the live processes whenever they may have changed.
func (g *Gossip) watch(ctx context.Context, update func([]shoal.Node)) {
	alone := time.NewTimer(warnAloneAfter)
	defer alone.Stop()
	firstLook := true
	for {
		live := g.live()
		update(live)
		select {
		case <-g.changed:
		case <-alone.C:
			// A node that serves alone is a cluster of one, which may be meant.
			serves := g.cfg.Serves != nil && g.cfg.Serves()
			if len(live) == 1 && len(g.Unreached()) > 0 && (firstLook || !serves) {
				g.cfg.Logger.Warn("no other node found yet; still looking",
					"node", live[0].Name, "join", g.cfg.Join)
			}
			firstLook = false
			alone.Reset(warnAloneAgain)
		case <-ctx.Done():
			return
		}
	}
}

// live returns the live processes, this one first. If several members have the same address, they
// are runs of one node, and only the latest is alive.
func (g *Gossip) live() []shoal.Node {
	self := g.cfg.Describe()
	own := g.transport.advertise.String()
	type place struct{ name, addr string }
	latest := map[place]shoal.Node{{self.Name, own}: self}
	for member, info := range g.memberInfos() {
		r := codec.NewReader(info.meta)
		n := format.ReadNode(r)
		if err := r.Err(); err != nil {
			g.logUnreadable(member, err)
			continue
		}
		at := place{n.Name, info.addr}
		if at.name == self.Name && at.addr == own {
			continue
		}
		if other, ok := latest[at]; !ok || other.Incarnation < n.Incarnation {
			latest[at] = n
		}
	}
	live := []shoal.Node{self}
	for at, n := range latest {
		if at.name != self.Name || at.addr != own {
			live = append(live, n)
		}
	}
	return live
}

// logUnreadable logs, once for each member, that its description cannot be read. Only watch calls
// it.
func (g *Gossip) logUnreadable(member string, err error) {
	if !g.reported[member] {
		g.reported[member] = true
		g.cfg.Logger.Error("cannot read the description of another node; check that the versions of the nodes are compatible", "member", member, "error", err)
	}
}

// join contacts the configured addresses, and those where nodes were seen, until they have members.
func (g *Gossip) join(ctx context.Context, m *memberlist.Memberlist) {
	seen := make(map[string]time.Time)
	for {
		var wg sync.WaitGroup
		for _, addr := range g.missing(ctx, seen) {
			wg.Go(func() {
				if _, err := m.Join([]string{addr}); err != nil {
					g.cfg.Logger.Debug("joining", "addr", addr, "error", err)
				} else {
					g.notify()
				}
			})
		}
		wg.Wait()
		if !syncx.Sleep(ctx, joinInterval) {
			return
		}
	}
}

// missing returns the addresses at which there should be a member but is none.
func (g *Gossip) missing(ctx context.Context, seen map[string]time.Time) []string {
	here := make(map[string]bool)
	for _, member := range g.memberInfos() {
		here[member.addr] = true
		seen[member.addr] = time.Now()
	}
	var missing []string
	for addr, at := range seen {
		switch {
		case here[addr]:
		case time.Since(at) > forgetAfter:
			delete(seen, addr)
		default:
			missing = append(missing, addr)
		}
	}
	var unreached, resolved []string
	for _, seed := range g.cfg.Join {
		addrs := g.resolve(ctx, seed)
		resolved = append(resolved, addrs...)
		if len(addrs) == 0 || slices.ContainsFunc(addrs, func(addr string) bool {
			return !here[addr] && !g.isLocalhost(addr)
		}) {
			unreached = append(unreached, seed)
		}
		for _, addr := range addrs {
			if !here[addr] && !slices.Contains(missing, addr) {
				missing = append(missing, addr)
			}
		}
	}
	g.foundMu.Lock()
	g.unreached = unreached
	g.resolved = resolved
	g.foundMu.Unlock()
	syncx.Notify(g.addressFound)
	slices.Sort(missing)
	return missing
}

// isLocalhost reports whether addr is the port of this node at an address of "localhost".
func (g *Gossip) isLocalhost(addr string) bool {
	port := strconv.Itoa(g.cfg.Port)
	ip := net.ParseIP(g.cfg.IP)
	return (ip == nil || ip.IsUnspecified() || g.cfg.IP == "127.0.0.1") &&
		(addr == "127.0.0.1:"+port || addr == "[::1]:"+port)
}

// resolve returns the current addresses of a configured name.
func (g *Gossip) resolve(ctx context.Context, seed string) []string {
	host, port, err := net.SplitHostPort(seed)
	if err != nil {
		return nil // Config was checked before
	}
	if ip := net.ParseIP(host); ip != nil {
		return []string{net.JoinHostPort(ip.String(), port)} // as memberlist writes it
	}
	r := g.cfg.Resolver
	if own, ok := g.cfg.Network.(network.Resolver); ok && r == nil {
		r = own
	}
	if r == nil {
		r = network.Real{}
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	defer g.lookups.Recover(nil)
	ips, err := r.LookupHost(ctx, host)
	if err != nil {
		g.cfg.Logger.Debug("looking up a node to join", "host", host, "error", err)
		return nil
	}
	addrs := make([]string, len(ips))
	for i, ip := range ips {
		addrs[i] = net.JoinHostPort(ip, port)
	}
	return addrs
}

func (g *Gossip) memberInfos() map[string]memberInfo {
	g.foundMu.Lock()
	defer g.foundMu.Unlock()
	return maps.Clone(g.found)
}
