package transport

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/cluster/internal/roster"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

// These are the attributes of a node through which the others find it. AttributeRaft is the address
// of its raft. AttributePeer is the address of its links, which is different for each node.
const (
	AttributeRaft = "raft"
	AttributePeer = roster.AttributePeer
)

// AddressBook has the addresses at which raft reaches the nodes. It remembers the address of a node
// that is offline.
type AddressBook struct {
	changes     atomic.Uint64 // number of changes
	oldestLevel int           // see IsTooOld

	mu    sync.Mutex
	alive map[string]shoal.Node
	known map[string]string
	// witnesses has the nodes that were witnesses when they were last alive.
	witnesses map[string]struct{}
}

// NewAddressBook returns an empty AddressBook for a node that supports no level below oldestLevel.
func NewAddressBook(oldestLevel int) *AddressBook {
	return &AddressBook{
		oldestLevel: oldestLevel,
		alive:       make(map[string]shoal.Node), known: make(map[string]string),
		witnesses: make(map[string]struct{}),
	}
}

// SetLive sets the live nodes. It returns the names of those that have a new address.
func (b *AddressBook) SetLive(nodes []shoal.Node) (moved []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.alive)
	for _, n := range nodes {
		b.alive[n.Name] = n
		delete(b.witnesses, n.Name)
		if IsWitness(n) {
			b.witnesses[n.Name] = struct{}{}
		}
		if addr := n.Attributes[AttributeRaft]; addr != "" {
			if b.known[n.Name] != addr {
				moved = append(moved, n.Name)
			}
			b.known[n.Name] = addr
		}
	}
	b.changes.Add(1)
	return moved
}

// IsDuplicate reports whether the name belongs to a live node with another address than peerAddr.
func (b *AddressBook) IsDuplicate(name, peerAddr string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	addr := b.alive[name].Attributes[AttributePeer]
	return addr != "" && peerAddr != addr
}

// Attributes returns the attributes of a live node.
func (b *AddressBook) Attributes(name string) map[string]string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.alive[name].Attributes
}

// IsTooOld reports whether a live node supports only levels below those of this node.
func (b *AddressBook) IsTooOld(name string) bool {
	attributes := b.Attributes(name)
	supported, err := format.ParseLevels(attributes[clusterapi.AttributeLevels])
	return attributes[AttributeRaft] != "" && err == nil && supported.Newest < b.oldestLevel
}

// WasWitness reports whether a node was a witness when it was last alive.
func (b *AddressBook) WasWitness(name string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, was := b.witnesses[name]
	return was
}

// Incarnation returns the incarnation of a live node, 0 if there is none.
func (b *AddressBook) Incarnation(name string) uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.alive[name].Incarnation
}

// Others returns the names of the live nodes except self.
func (b *AddressBook) Others(self string) (names []string) {
	for name := range b.Live() {
		if name != self {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Live returns the addresses of the live nodes by name.
func (b *AddressBook) Live() map[string]string {
	b.mu.Lock()
	defer b.mu.Unlock()
	m := make(map[string]string, len(b.alive))
	for name, n := range b.alive {
		m[name] = n.Attributes[AttributeRaft]
	}
	return m
}

// LastAddress returns the last address of a node that is known from gossip, "" if there is none.
func (b *AddressBook) LastAddress(name string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.known[name]
}

// byName makes raft use the names of the nodes as their addresses. So streamLayer.Dial knows which
// node is meant, and finds its address itself.
type byName struct{}

// ServerAddr implements raft.ServerAddressProvider.
func (byName) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	return raft.ServerAddress(id), nil
}
