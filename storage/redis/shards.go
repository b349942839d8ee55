package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A Store chooses the server for each call itself, because WAIT must follow a write on the same
// connection, and the client would not repeat it after a redirection. So it keeps a layout of the
// cluster. It reads that again every second, and when a server redirects a call or fails.

const (
	layoutInterval = time.Second
	layoutTimeout  = time.Second // for the answer of one server
	slots          = 1 << 14
)

// layout says which primary has which slots. It is replaced, and never changed.
type layout struct {
	ranges []slotRange      // in order
	shards map[string]shard // by the address of the primary; "" if this is no Redis Cluster
	names  []string         // the keys of shards in order; nil if this is no Redis Cluster
	// address is that of the primary if this is no Redis Cluster. Sentinels change it.
	address string
}

type slotRange struct {
	first, last uint16
	primary     string
}

// shard is a primary, and the way to it.
type shard struct {
	*primary
	server
}

// primary is what a Store remembers of a primary for as long as that has slots.
type primary struct {
	name     string
	stop     func() // ends the goroutine that counts the replicas
	memory   memory
	replicas replicas
}

// owner returns the name of the primary that has a slot, and false if none has it.
func (l *layout) owner(slot uint16) (name string, ok bool) {
	at, _ := slices.BinarySearchFunc(l.ranges, slot, func(r slotRange, slot uint16) int {
		return int(r.last) - int(slot)
	})
	if at == len(l.ranges) || l.ranges[at].first > slot {
		return "", false
	}
	return l.ranges[at].primary, true
}

func slotOf(key string) uint16 {
	cmd := rueidis.Completed{}.SetSlot(key)
	return cmd.Slot()
}

// Shards implements shoal.ShardedStorage. The shards of a Redis Cluster have the addresses of their
// primaries as names. Any other server has none.
func (s *Store) Shards() []string {
	if l := s.layout.Load(); l != nil {
		return slices.Clone(l.names)
	}
	return nil
}

// ShardOf implements shoal.ShardedStorage. A slot that no server has, or whose move takes long,
// counts as a shard of its own, with a name such as "slot 1234".
func (s *Store) ShardOf(space string) string {
	l := s.layout.Load()
	if l == nil || l.names == nil {
		return ""
	}
	slot := slotOf(s.tag(space))
	if name, ok := l.owner(slot); ok && !s.moving.has(slot) {
		return name
	}
	return "slot " + strconv.Itoa(int(slot))
}

// shardNamed returns a shard of the present layout.
func (s *Store) shardNamed(name string) (shard, error) {
	if _, err := s.use(); err != nil {
		return shard{}, err
	}
	found, ok := s.layout.Load().shards[name]
	if !ok {
		return shard{}, fmt.Errorf("%s is no primary with slots", name)
	}
	return found, nil
}

// shardAt returns the shard that has a slot.
func (s *Store) shardAt(slot uint16) (shard, error) {
	l := s.layout.Load()
	name, ok := l.owner(slot)
	if !ok {
		return shard{}, fmt.Errorf("no server has slot %d; run redis-cli --cluster fix", slot)
	}
	return l.shards[name], nil
}

// readLayout asks the servers for the layout until one answers, first the one with an address.
// The shards of the result have no primary yet; see useLayout.
func (s *Store) readLayout(ctx context.Context, client rueidis.Client, first string,
) (*layout, error) {
	if !isCluster(client) {
		return &layout{
			ranges:  []slotRange{{0, slots - 1, ""}},
			shards:  map[string]shard{"": {server: server{client, s.tag(markSpace)}}},
			address: strings.Join(slices.Sorted(maps.Keys(client.Nodes())), " "),
		}, nil
	}
	nodes := client.Nodes()
	addrs := slices.Collect(maps.Keys(nodes)) // in a random order, since one may be cut off
	if at := slices.Index(addrs, first); at > 0 {
		addrs[0], addrs[at] = addrs[at], addrs[0]
	}
	var errs []error
	for _, addr := range addrs {
		ranges, err := slotRanges(ctx, server{Client: nodes[addr]}, addr)
		if err == nil {
			return s.layoutOf(ctx, client, ranges), nil
		}
		errs = append(errs, fmt.Errorf("server %s: %w", addr, err))
	}
	return nil, fmt.Errorf("read the slots of the cluster: %w", errors.Join(append(errs, errNoSlots)...))
}

var errNoSlots = errors.New("no server has slots; create the cluster first, with redis-cli --cluster create")

// slotRanges returns the slots as the server at an address knows them.
func slotRanges(ctx context.Context, node server, addr string) (ranges []slotRange, err error) {
	ctx, cancel := context.WithTimeout(ctx, layoutTimeout)
	defer cancel()
	answer, err := node.ask(ctx, "CLUSTER", "SLOTS").ToArray()
	if err != nil {
		return nil, err
	}
	for _, r := range answer {
		fields, _ := r.ToArray() // the first slot, the last slot, the primary, and replicas
		if len(fields) < 3 {
			continue
		}
		first, _ := fields[0].AsInt64()
		last, _ := fields[1].AsInt64()
		endpoint, _ := fields[2].ToArray()
		if len(endpoint) < 2 || first < 0 || first > last || last >= slots {
			continue
		}
		host, _ := endpoint[0].ToString()
		if host == "" { // it is that of the server which has answered
			host, _, _ = net.SplitHostPort(addr)
		}
		port, _ := endpoint[1].AsInt64()
		ranges = append(ranges, slotRange{
			uint16(first), uint16(last), net.JoinHostPort(host, strconv.FormatInt(port, 10)),
		})
	}
	if len(ranges) == 0 {
		return nil, errNoSlots
	}
	slices.SortFunc(ranges, func(a, b slotRange) int { return int(a.first) - int(b.first) })
	return ranges, nil
}

// layoutOf finds the way to the primaries of some slots.
func (s *Store) layoutOf(ctx context.Context, client rueidis.Client, ranges []slotRange) *layout {
	l := &layout{ranges: ranges, shards: make(map[string]shard)}
	nodes := client.Nodes()
	for _, r := range ranges {
		if _, known := l.shards[r.primary]; known {
			continue
		}
		node := server{nodes[r.primary], s.tagOn(l, r.primary)}
		if node.Client == nil {
			// The server is new, or the client knows it by another address. A command for one of
			// its keys lets the client learn of it.
			node.Client = client
			limited, cancel := context.WithTimeout(ctx, layoutTimeout)
			_ = node.ask(limited, "EXISTS", node.tag).Error() // a call that needs it gets its own
			cancel()
		}
		l.shards[r.primary] = shard{server: node}
	}
	l.names = slices.Sorted(maps.Keys(l.shards))
	return l
}

// markSpace starts the names of the Spaces whose tags stand for a shard. They have no entries.
const markSpace = "mark/"

// tagOn returns a tag whose slot is on a shard, or "" if there is none, as with a prefix in braces.
func (s *Store) tagOn(l *layout, name string) string {
	isOn := func(tag string) bool {
		owner, _ := l.owner(slotOf(tag))
		return owner == name
	}
	if old := s.layout.Load(); old != nil && old.shards[name].tag != "" && isOn(old.shards[name].tag) {
		return old.shards[name].tag
	}
	for i := range 4 * slots {
		if tag := s.tag(markSpace + strconv.Itoa(i)); isOn(tag) {
			return tag
		}
	}
	return ""
}

// useLayout makes l the present layout. It keeps what is known of primaries that remain. The caller
// holds s.mu.
func (s *Store) useLayout(l *layout) {
	old := cmp.Or(s.layout.Load(), new(layout))
	var added []*primary
	for name, now := range l.shards {
		now.primary = old.shards[name].primary
		if now.primary == nil || l.address != old.address {
			now.primary = &primary{name: name, replicas: replicas{counted: make(chan struct{})}}
			added = append(added, now.primary)
		}
		l.shards[name] = now
	}
	s.layout.Store(l)
	for name, before := range old.shards {
		if l.shards[name].primary != before.primary {
			before.stop()
			s.client.Disconnect(cmp.Or(name, old.address)) // calls may still wait for its answer
		}
	}
	for _, p := range added {
		ctx, stop := context.WithCancel(s.life)
		p.stop = stop
		s.running.Go(func() { s.countReplicas(ctx, p) })
	}
}

// updateLayout reads the layout again; see readLayout.
func (s *Store) updateLayout(ctx context.Context, client rueidis.Client, first string) error {
	l, err := s.readLayout(ctx, client, first)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && !s.closed {
		s.useLayout(l)
	}
	return err
}

// watchLayout keeps the layout up to date until the Store is closed.
func (s *Store) watchLayout(client rueidis.Client) {
	for syncx.Sleep(s.life, layoutInterval) {
		_ = s.updateLayout(s.life, client, "") // the calls that fail because of it tell the cause
	}
}
