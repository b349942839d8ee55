package lease

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/store/kv"
)

const (
	// Duration is how long the lease lasts from the beginning of a renewal.
	Duration = 10 * time.Second
	// Interval is the time between two renewals.
	Interval = time.Second
	// timeout limits one renewal, so that two of them and an Interval fit into Duration.
	timeout = 4 * time.Second
)

const (
	leasedKey  = "leased"
	nodePrefix = "node/"
)

// ErrHeld means that another cluster may be using the store.
var ErrHeld = errors.New("another cluster is using the store")

// Lease is one node's part in the lease of a store. One goroutine at a time may use it.
type Lease struct {
	store kv.FencedStorage
	key   string
	own   Record
	// renewals never goes back, so that others notice each claim and each renewal.
	renewals uint64

	generation uint64 // in the store
	leased     uint64 // see leasedKey
	greatest   uint64 // of all generations that this node has seen
	nodes      map[string]watched
	readAt     time.Time
	// afterLoss is how much longer the nodes may take to write records that the store has lost.
	afterLoss time.Duration
}

// watched is a Record with the times for which this node has seen no write and no renewal.
type watched struct {
	Record
	silent, unrenewed time.Duration
}

// New returns the Lease of a node.
func New(store kv.FencedStorage) *Lease {
	return &Lease{store: store, key: nodePrefix + strconv.FormatUint(rand.Uint64(), 36)}
}

// Update writes the record of this node, with a renewal if renew is set, and reads all records.
func (l *Lease) Update(ctx context.Context, own Record, renew bool) error {
	own.writes = l.own.writes + 1
	switch {
	case renew:
		l.renewals++
		own.renewals = l.renewals
	case own.Cluster == l.own.Cluster:
		own.renewals = l.own.renewals
	}
	l.own = own
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := l.store.Commit(ctx, []kv.Op{put(l.key, own.encode())})
	if err == nil {
		err = l.read(ctx)
	}
	if err != nil {
		clear(l.nodes) // the others may not reach the store either, so their time begins again
	}
	return err
}

func put(key string, value []byte) kv.Op {
	return kv.Op{Space: kv.SpaceCluster, Key: []byte(key), Value: value}
}

func (l *Lease) read(ctx context.Context) error {
	// A longer time does not count: the store, or a machine with all nodes, may have stood still.
	elapsed := min(time.Since(l.readAt), 2*Interval)
	var generation, leased uint64
	nodes := make(map[string]watched)
	err := l.store.Scan(ctx, kv.SpaceCluster, nil, func(k, value []byte) (err error) {
		switch key := string(k); {
		case bytes.Equal(k, kv.GenerationKey):
			generation, err = decodeNumber(value)
		case key == leasedKey:
			leased, _ = decodeNumber(value) // Maintain replaces a damaged one
		case strings.HasPrefix(key, nodePrefix):
			if r, damage := decodeRecord(bytes.Clone(value)); damage == nil {
				nodes[key] = l.nodes[key].after(elapsed, r)
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	if own := l.own.Cluster.Generation; l.own.renewals > 0 && leased < own {
		// This cluster is from an earlier version. Several of its nodes may have raised the
		// generation at its start, so a greater one proves nothing.
		generation = min(generation, own)
	}
	l.afterLoss = max(0, l.afterLoss-elapsed)
	if generation < l.generation {
		l.afterLoss = Duration
	}
	l.generation = generation
	l.leased = leased
	l.greatest = max(l.greatest, generation)
	l.nodes = nodes
	l.readAt = time.Now()
	return nil
}

// after returns what is known of a node whose record was read again.
func (w watched) after(elapsed time.Duration, r Record) watched {
	next := watched{Record: r}
	if r.writes == w.writes {
		next.silent = w.silent + elapsed
	}
	if r.renewals == w.renewals {
		next.unrenewed = w.unrenewed + elapsed
	}
	return next
}

// Generation returns the generation of the last cluster that has begun in the store.
func (l *Lease) Generation() uint64 { return l.generation }

// Holder returns a node of the latest cluster that holds or claims the lease. That may be this one.
func (l *Lease) Holder() (holder Record, held bool) { return l.holderExcept("") }

func (l *Lease) holderExcept(own string) (holder Record, held bool) {
	for key, n := range l.nodes {
		if key == own || n.renewals == 0 || n.unrenewed >= Duration ||
			n.Cluster.Generation < l.generation {
			continue
		}
		order := cmp.Or(
			cmp.Compare(n.Cluster.Generation, holder.Cluster.Generation),
			cmp.Compare(n.Cluster.ID, holder.Cluster.ID),
			cmp.Compare(holder.Name, n.Name))
		if order > 0 {
			holder = n.Record
			held = true
		}
	}
	return holder, held
}

// Addresses returns the sorted addresses of the nodes that belong to a cluster, or want to join it.
func (l *Lease) Addresses(c Cluster) (list []string) {
	for _, n := range l.nodes {
		if n.Cluster == c {
			list = append(list, n.Address)
		}
	}
	slices.Sort(list)
	return list
}

// Acquire begins the next generation for a cluster with an ID, or returns ErrHeld. It must follow
// an Update that has succeeded.
func (l *Lease) Acquire(ctx context.Context, id uint64) (Cluster, error) {
	if err := l.checkFree(); err != nil {
		return Cluster{}, err
	}
	if l.leased != l.generation {
		if err := checkEarlierVersion(ctx, l.store); err != nil {
			return Cluster{}, err
		}
	}
	// A node that has stood still since its claim may yet begin that generation.
	last := l.greatest
	for _, n := range l.nodes {
		last = max(last, n.Cluster.Generation)
	}
	if last >= fsm.MaxGeneration {
		return Cluster{}, fmt.Errorf("shoal: the store has had %d clusters: it is damaged", last)
	}
	before := l.own
	claim := Record{Name: before.Name, Cluster: Cluster{Generation: last + 1, ID: id}}
	if err := l.Update(ctx, claim, true); err != nil {
		return Cluster{}, err
	}
	err := l.checkFree()
	if l.generation > last {
		err = ErrHeld
	}
	if err != nil {
		before.renewals = 0
		return Cluster{}, errors.Join(err, l.Update(ctx, before, false))
	}
	return claim.Cluster, l.storeGeneration(ctx)
}

// checkFree returns ErrHeld unless the lease has ended for all other nodes.
func (l *Lease) checkFree() error {
	if holder, held := l.holderExcept(l.key); held {
		return fmt.Errorf("%w: its node %s holds the lease", ErrHeld, holder.Name)
	}
	if l.afterLoss > 0 {
		return ErrHeld
	}
	return nil
}

func (l *Lease) storeGeneration(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	value := encodeNumber(l.own.Cluster.Generation)
	return l.store.Commit(ctx, []kv.Op{put(string(kv.GenerationKey), value), put(leasedKey, value)})
}

// Maintain follows a renewal. It writes the generation if the store has lost it, and deletes what
// nodes have left that are silent and no members.
func (l *Lease) Maintain(ctx context.Context, isMember func(name string) bool) error {
	ctx, cancel := context.WithTimeout(ctx, Interval)
	defer cancel()
	if own := l.own.Cluster.Generation; l.generation != own || l.leased != own {
		return l.storeGeneration(ctx)
	}
	for key, n := range l.nodes {
		// The record of an ordinary node may be from an earlier run of a member.
		if n.silent >= Duration && (n.Cluster.ID == 0 || !isMember(n.Name)) {
			if err := l.delete(ctx, key, n.Spaces); err != nil {
				return err
			}
		}
	}
	return nil
}

// Release deletes the record of this node. The lease ends when all nodes have done so.
func (l *Lease) Release(ctx context.Context) error {
	if l.own.writes == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, Interval)
	defer cancel()
	return l.delete(ctx, l.key, l.own.Spaces)
}

// delete deletes a record and the Spaces that it names. Their Fences are the times at which their
// node began to write them.
func (l *Lease) delete(ctx context.Context, key string, spaces []string) error {
	ops := []kv.Op{put(key, nil)}
	fences := make(map[string]kv.Fence)
	for _, space := range spaces {
		ops = append(ops, kv.Op{Space: space})
		fences[space] = kv.Fence{Epoch: uint64(time.Now().UnixNano())}
	}
	_, err := l.store.CommitFenced(ctx, ops, fences)
	return err
}
