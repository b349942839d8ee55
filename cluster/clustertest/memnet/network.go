package memnet

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"
)

// StreamTimeout is how long a link must be interrupted until its streams are reset.
const StreamTimeout = 15 * time.Second

// Network is a simulated network. All methods may be called concurrently.
type Network struct {
	mu    sync.Mutex
	rng   *rand.Rand
	hosts map[string]*Host
	// remains when a host is killed, so that the restarted process has the same address
	ips     map[string]netip.Addr
	names   map[netip.Addr]string
	cuts    map[link]*cut
	delays  map[link]time.Duration
	loss    float64
	losses  map[link]float64
	speeds  map[link]*speed
	streams map[*stream]struct{}
	changed chan struct{} // closed and replaced when a link changes
}

// link is one direction between two hosts, identified by their names.
type link struct{ from, to string }

// cut is an interrupted link. Its timer resets the streams.
type cut struct{ timer *time.Timer }

// New returns a network without hosts. seed determines which packets are lost.
func New(seed uint64) *Network {
	return &Network{
		rng:     rand.New(rand.NewPCG(seed, 0x6d656d6e6574)),
		hosts:   make(map[string]*Host),
		ips:     make(map[string]netip.Addr),
		names:   make(map[netip.Addr]string),
		cuts:    make(map[link]*cut),
		delays:  make(map[link]time.Duration),
		losses:  make(map[link]float64),
		speeds:  make(map[link]*speed),
		streams: make(map[*stream]struct{}),
		changed: make(chan struct{}),
	}
}

// Host returns the host with the given name, and creates it if necessary. The first host has
// the address 10.0.0.1, the second 10.0.0.2, and so on. After Kill, Host returns a new host
// with the same address.
func (n *Network) Host(name string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	if h := n.hosts[name]; h != nil {
		return h
	}
	ip, ok := n.ips[name]
	if !ok {
		i := len(n.ips) + 1
		ip = netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})
		n.ips[name] = ip
		n.names[ip] = name
	}
	h := &Host{
		net: n, name: name, ip: ip, listeners: make(map[uint16]*listener),
		packets: make(map[uint16]*packetConn), nextPort: 40000,
	}
	n.hosts[name] = h
	return h
}

// Kill kills a host; see the package documentation.
func (n *Network) Kill(name string) {
	n.mu.Lock()
	h := n.hosts[name]
	delete(n.hosts, name)
	if h != nil {
		// All streams must end at the same moment, because a killed process sends nothing on any of
		// them.
		h.gone.Store(true)
	}
	var hit []*stream
	for s := range n.streams {
		if h != nil && (s.a == h || s.b == h) {
			hit = append(hit, s)
		}
	}
	n.mu.Unlock()
	if h == nil {
		return
	}
	h.kill()
	for _, s := range hit {
		s.reset()
	}
}

// Pause suspends the network access of a host until Resume, similar to SIGSTOP: reads and
// writes block, and so do Accept and Dial. Other hosts can still open streams to it and send
// data, which waits for it. Unlike in a process that received SIGSTOP, the host's goroutines
// and timers continue until they use the network.
func (n *Network) Pause(name string) {
	h := n.Host(name)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.paused == nil {
		h.paused = make(chan struct{})
	}
}

// Resume ends Pause.
func (n *Network) Resume(name string) {
	h := n.Host(name)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.resume()
}

// Partition interrupts all links between hosts of different groups, and repairs those within a
// group. It does not change the links of hosts that are in no group.
func (n *Network) Partition(groups ...[]string) {
	group := make(map[string]int)
	for i, g := range groups {
		for _, name := range g {
			group[name] = i
		}
	}
	for a, i := range group {
		for b, j := range group {
			if a != b {
				n.setCut(link{a, b}, i != j)
			}
		}
	}
	n.announce()
}

// Isolate interrupts the links between a host and all existing hosts, in both directions.
func (n *Network) Isolate(name string) {
	for _, other := range n.otherHosts(name) {
		n.setCut(link{name, other}, true)
		n.setCut(link{other, name}, true)
	}
	n.announce()
}

func (n *Network) otherHosts(name string) []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var others []string
	for other := range n.ips {
		if other != name {
			others = append(others, other)
		}
	}
	return others
}

// Cut interrupts the link between two hosts in one direction.
func (n *Network) Cut(from, to string) {
	n.setCut(link{from, to}, true)
	n.announce()
}

// Join repairs the link between two hosts in one direction.
func (n *Network) Join(from, to string) {
	n.setCut(link{from, to}, false)
	n.announce()
}

// Heal repairs all links.
func (n *Network) Heal() {
	n.mu.Lock()
	for l, c := range n.cuts {
		c.timer.Stop()
		delete(n.cuts, l)
	}
	n.mu.Unlock()
	n.announce()
}

// SetDelay sets the latency between two hosts in one direction.
func (n *Network) SetDelay(from, to string, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delays[link{from, to}] = d
}

// SetLoss sets the share of packets (0 to 1) that is lost between all hosts. It does not affect
// streams.
func (n *Network) SetLoss(share float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = share
}

// SetLinkLoss sets the share of the data (0 to 1) that is lost between two hosts in one direction.
// Packets are lost permanently. Lost data of streams is sent again, as in TCP, after 200 ms and
// then after twice the time of the previous attempt. The data behind it waits.
func (n *Network) SetLinkLoss(from, to string, share float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.losses[link{from, to}] = share
}

// ResetStreams resets all streams between two hosts, like a firewall that has lost its state.
func (n *Network) ResetStreams(a, b string) {
	n.resetStreams(func(s *stream) bool {
		return s.a.name == a && s.b.name == b || s.a.name == b && s.b.name == a
	})
}

func (n *Network) setCut(l link, cutIt bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	c := n.cuts[l]
	switch {
	case cutIt && c == nil:
		c = &cut{}
		n.cuts[l] = c
		c.timer = time.AfterFunc(StreamTimeout, func() { n.timedOut(l, c) })
	case !cutIt && c != nil:
		c.timer.Stop()
		delete(n.cuts, l)
	}
}

// timedOut resets the streams of a link that was interrupted for too long.
func (n *Network) timedOut(l link, c *cut) {
	n.mu.Lock()
	still := n.cuts[l] == c
	n.mu.Unlock()
	if still {
		n.resetStreams(func(s *stream) bool {
			return s.a.name == l.from && s.b.name == l.to || s.a.name == l.to && s.b.name == l.from
		})
	}
}

func (n *Network) resetStreams(match func(*stream) bool) {
	n.mu.Lock()
	var hit []*stream
	for s := range n.streams {
		if match(s) {
			hit = append(hit, s)
		}
	}
	n.mu.Unlock()
	for _, s := range hit {
		s.reset()
	}
}

// announce wakes everything that waits for a link.
func (n *Network) announce() {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.changed)
	n.changed = make(chan struct{})
}

// state reports whether a link is interrupted, and its delay. The channel is closed when that may
// have changed.
func (n *Network) state(from,
	to string,
) (isCut bool, delay time.Duration, changed <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := link{from, to}
	return n.cuts[l] != nil, n.delays[l], n.changed
}

// loses decides randomly whether the next packet is lost.
func (n *Network) loses(from, to string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	share := max(n.loss, n.losses[link{from, to}])
	return share > 0 && n.rng.Float64() < share
}

// These are the times of TCP: the first and the longest time until lost data is sent again, and the
// first one for the opening of a stream.
const (
	retransmission     = 200 * time.Millisecond
	longestWait        = 4 * time.Second
	openRetransmission = time.Second
)

// resent returns the additional time until data has arrived that is sent again after each loss.
func (n *Network) resent(from, to string, first time.Duration) (takes time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	share := min(n.losses[link{from, to}], 0.9)
	for wait := first; share > 0 && n.rng.Float64() < share; wait = min(2*wait, longestWait) {
		takes += wait
	}
	return takes
}

// find returns the host at an address, nil if there is none now.
func (n *Network) find(ip netip.Addr) (*Host, string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	name := n.names[ip]
	return n.hosts[name], name
}

// lookup returns the address of a host name.
func (n *Network) lookup(name string) (netip.Addr, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if ip, ok := n.ips[name]; ok {
		return ip, nil
	}
	return netip.Addr{}, fmt.Errorf("memnet: no host %q", name)
}

func (n *Network) add(s *stream) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.streams[s] = struct{}{}
}

func (n *Network) remove(s *stream) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.streams, s)
}
