package lease

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/store/kv"
)

const (
	// Duration is how long the lease lasts from the start of a renewal.
	Duration = 10 * time.Second
	// Interval is the time between two renewals.
	Interval = time.Second
	// timeout limits one renewal, so that two of them and an Interval fit into Duration.
	timeout = 4 * time.Second
)

var (
	// ErrHeld means that another cluster may be using the store.
	ErrHeld = errors.New("another cluster is using the store")
	// ErrWatching means that a cluster may still come back to a store that has lost its records.
	ErrWatching = errors.New("the store is empty, or has gone back to an older copy")
)

// Config is the configuration of a Lease.
type Config struct {
	Store kv.FencedStorage
	// ClusterName may be empty.
	ClusterName string
	// Secrets returns the fingerprints of this node's secrets. It may be nil.
	Secrets func() []string
	// Disposable is set for a disposable replica. Unlike a named node, it founds a cluster all by
	// itself, so it first makes sure that the store shows what other replicas do.
	Disposable bool
	// Simulation has the clocks of a simulated node. It is nil outside of tests.
	Simulation clock.Simulation
}

// Lease is one node's part in the lease of a store. One goroutine at a time may use it, unless
// a method says otherwise.
type Lease struct {
	cfg  Config
	run  string
	gate *Gate
	own  Record
	age  age
	// renewals never goes back, so that others notice each claim and each renewal.
	renewals uint64

	view   view
	readAt time.Time // zero before the first read, and after an error
	// ownHolder is the last Holder that was this node's cluster.
	ownHolder   Holder
	greatest    uint64 // of all generations that this node has seen
	storedName  string // see checkName
	confirmedAt uint64 // the wallTime of the last renewal that was confirmed
	// afterLoss is how much longer the nodes may take to write records that the store has lost.
	afterLoss time.Duration
}

// New returns the Lease of a node, which opens and closes gate.
func New(cfg Config, gate *Gate) *Lease {
	l := &Lease{cfg: cfg, gate: gate, run: strconv.FormatUint(rand.Uint64(), 36)}
	l.age.uptime = clock.NewUptime(cfg.Simulation)
	gate.store = cfg.Store
	gate.run = l.run
	return l
}

// wallTime returns the time of this node's clock, in Unix nanoseconds. That clock may be wrong.
func (l *Lease) wallTime() uint64 {
	now := time.Now()
	if l.cfg.Simulation != nil {
		ahead, _ := l.cfg.Simulation()
		now = now.Add(ahead)
	}
	return uint64(max(now.UnixNano(), 0))
}

// Read reads all records. It returns a NameError if this node may not use the store.
func (l *Lease) Read(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return l.read(ctx)
}

// Update writes the record of this node, with a renewal if renew is set, and reads all records. It
// writes nothing if it returns a NameError.
func (l *Lease) Update(ctx context.Context, own Record, renew bool) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	l.noteHolderIf(own.Cluster) // this replica may have joined it since the last read
	confirmed := l.gate.lastConfirmed()
	if err := l.read(ctx); err != nil {
		return err
	}
	// The write below hides that the store has lost earlier ones.
	stored := l.view.nodes[l.run]
	if !l.view.belongsToAnother(own.Cluster) {
		l.gate.noteLosses(!stored.numbers().includes(confirmed))
	}
	own.commits = confirmed.commits
	return l.write(ctx, own, renew)
}

// write is the second half of Update.
func (l *Lease) write(ctx context.Context, own Record, renew bool) error {
	own.writes = l.own.writes + 1
	own.clusterName = l.cfg.ClusterName
	switch {
	case renew:
		l.renewals++
		own.renewals = l.renewals
	case own.Cluster.Is(l.own.Cluster):
		own.renewals = l.own.renewals
	}
	if !own.Cluster.Is(l.own.Cluster) {
		l.age.reset()
	}
	known, _ := l.view.ageOf(own.Cluster)
	l.age.raise(known)
	own.age = l.Age()
	l.own = own
	err := l.cfg.Store.Commit(ctx, []kv.Op{put(nodePrefix+l.run, own.encode())})
	if err != nil {
		if !errors.Is(err, kv.ErrIsolated) {
			l.forget()
		}
		return err
	}
	return l.read(ctx)
}

func put(key string, value []byte) kv.Op {
	return kv.Op{Space: kv.SpaceCluster, Key: []byte(key), Value: value}
}

// forget follows an error. The others may not reach the store either, so their time starts again.
func (l *Lease) forget() {
	clear(l.view.nodes)
	l.readAt = time.Time{}
}

func (l *Lease) read(ctx context.Context) error {
	// A longer time does not count: the store, or a machine with all nodes, may have stood still.
	elapsed := min(time.Since(l.readAt), 2*Interval)
	v, err := readView(ctx, l.cfg.Store, &l.view, elapsed)
	if err != nil {
		l.forget()
		return err
	}
	if own := l.own.Cluster.Generation; l.own.renewals > 0 && v.leased < own {
		// This cluster is from before level 7. Several of its nodes may have raised the generation
		// at its start, so a greater one proves nothing.
		v.generation = min(v.generation, own)
	}
	v.inferHolder(l.own.Cluster)
	l.afterLoss = max(0, l.afterLoss-elapsed)
	foundEmpty := v.generation == 0 && l.readAt.IsZero()
	if v.generation < l.view.generation || foundEmpty && l.cfg.Disposable {
		l.afterLoss = Duration
	}
	if v.generation > l.view.generation && l.view.generation == 0 {
		l.afterLoss = 0 // a cluster has come, and its records tell the rest
	}
	l.greatest = max(l.greatest, v.generation)
	l.view = v
	l.readAt = time.Now()
	l.noteHolderIf(l.own.Cluster)
	return l.checkName()
}

// noteHolderIf keeps the Holder if that is own, so that this node can write it again after a loss.
func (l *Lease) noteHolderIf(own Cluster) {
	if h := l.view.holder; !h.isEarly && l.view.generation != 0 && h.Cluster.Is(own) {
		l.ownHolder = h
	}
}

// RecordLevel gives the store the format level of this program, unless the last read has found it
// there. The cluster must have that level, and hold the lease.
func (l *Lease) RecordLevel(ctx context.Context) error {
	if l.view.hasLevel {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return l.cfg.Store.Commit(ctx, []kv.Op{kv.LevelOp()})
}

// Holder returns the cluster that the store belongs to, and whether that may still have the lease.
func (l *Lease) Holder() (h Holder, held bool) {
	held, _ = l.view.leaseOfHolder()
	return l.view.holder, held && l.view.generation != 0
}

// Addresses returns the sorted addresses of the nodes that belong to a cluster, or want to join it.
func (l *Lease) Addresses(c Cluster) []string { return l.view.addresses(c) }

// RenewalsOf returns the number of the last renewal that the store has of a node's run.
func (l *Lease) RenewalsOf(run string) (number uint64, hasRecord bool) {
	n, hasRecord := l.view.nodes[run]
	return n.renewals, hasRecord
}

// Standing returns the Standing of this node's cluster after the last Update.
func (l *Lease) Standing() Standing { return l.view.standing(l.own.Cluster, l.Age()) }

// Verdict returns what this node's cluster does while it is Displaced. objects is set if
// Gate.Objects is true on any member.
func (l *Lease) Verdict(objects bool) Verdict {
	return l.view.verdict(l.own.Cluster, l.Age(), objects)
}

// GenerationNeeded returns the least generation of this node's cluster that is above those of all
// other clusters.
func (l *Lease) GenerationNeeded() uint64 {
	own := l.own.Cluster
	needed := own.Generation
	if !l.view.holder.Cluster.Is(own) {
		needed = max(needed, l.view.generation+1)
	}
	for _, n := range l.view.nodes {
		if !n.Cluster.Is(own) {
			needed = max(needed, n.Cluster.Generation+1)
		}
	}
	return needed
}

// Confirm follows an Update with a renewal, after which the Standing is Holds. It records that the
// renewal is confirmed.
func (l *Lease) Confirm() {
	l.confirmedAt = l.wallTime()
	l.gate.confirmRenewal(l.own.Cluster, l.own.renewals)
}

// Acquire starts the next generation for a new cluster with an ID. It must follow an Update that
// has succeeded. It returns ErrHeld, ErrWatching or kv.ErrIsolated if no cluster may start now.
// before is the cluster that the store has belonged to.
func (l *Lease) Acquire(ctx context.Context, id uint64) (next Cluster, before Holder, err error) {
	if err := l.checkFree(); err != nil {
		return Cluster{}, Holder{}, err
	}
	// A node that has stood still since its claim may yet start that generation.
	last := max(l.greatest, l.view.lastGeneration())
	if last >= fsm.MaxGeneration {
		return Cluster{}, Holder{}, fmt.Errorf("shoal: the store has had %d clusters: it is damaged",
			last)
	}
	next = Cluster{Generation: last + 1, ID: id, Founded: l.view.holder.nextFounded(l.wallTime())}
	if err := l.claim(ctx, next); err != nil {
		return Cluster{}, Holder{}, err
	}
	before = l.view.holder
	l.ownHolder = before.succeededBy(next, l.view.nodes)
	return next, before, l.storeHolder(ctx, next, l.cfg.ClusterName != "")
}

// claim writes a claim, and withdraws it unless the store is still free.
func (l *Lease) claim(ctx context.Context, next Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	claiming := ctx
	if l.cfg.Disposable && l.view.hasLapsed(l.run) {
		// The majority may have gone on with another primary.
		claiming = kv.RefuseIsolated(ctx)
	}
	before := l.own
	generation := l.view.generation
	err := l.write(claiming, Record{Name: before.Name, Cluster: next, claims: true}, true)
	if errors.Is(err, kv.ErrIsolated) {
		l.own = before
	}
	if err != nil {
		return err
	}
	err = l.checkFree()
	if l.view.generation != generation {
		err = ErrHeld
	}
	if err != nil {
		before.renewals = 0
		return errors.Join(err, l.write(ctx, before, false))
	}
	return nil
}

// checkFree returns an error unless the lease has ended for all other nodes.
func (l *Lease) checkFree() error {
	if names := l.view.obstacles(l.run); len(names) > 0 {
		return fmt.Errorf("%w: its node %s holds the lease", ErrHeld, slices.Min(names))
	}
	if l.afterLoss > 0 {
		return ErrWatching
	}
	return nil
}

// TakeBack makes this node's cluster the holder. c is that cluster, in at least the generation
// that GenerationNeeded has returned.
func (l *Lease) TakeBack(ctx context.Context, c Cluster) error {
	return l.storeHolder(ctx, c, false)
}

// storeHolder records c as the holder, and with it the name if named is set. The Fence keeps a node
// that has stood still since its last read from replacing a later holder.
func (l *Lease) storeHolder(ctx context.Context, c Cluster, named bool) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	h := l.ownHolder
	if !h.Cluster.Is(c) {
		h = Holder{First: c.Generation}
	}
	h.Cluster = c
	h.Secrets = l.secrets()
	h.origin = cmp.Or(h.origin, l.wallTime()) // if it began before level 8
	h.isEarly = false
	generation := encodeNumber(c.Generation)
	ops := []kv.Op{
		put(string(kv.GenerationKey), generation), put(leasedKey, generation),
		put(holderKey, h.Encode()),
	}
	if named || l.storedName != "" || l.view.name != "" {
		ops = append(ops, put(nameKey, encodeName(l.cfg.ClusterName)))
	}
	fence := kv.Fence{Epoch: c.Generation, Step: l.wallTime()}
	stale, err := l.cfg.Store.CommitFenced(ctx, ops, map[string]kv.Fence{kv.SpaceCluster: fence})
	if err == nil && len(stale) > 0 {
		return ErrHeld
	}
	return err
}

func (l *Lease) secrets() []string {
	if l.cfg.Secrets == nil {
		return nil
	}
	return l.cfg.Secrets()
}

// HasOtherSecret reports whether h has had secrets, of which this node has none.
func (l *Lease) HasOtherSecret(h Holder) bool {
	own := l.secrets()
	return len(own) > 0 && len(h.Secrets) > 0 && !slices.ContainsFunc(own, func(s string) bool {
		return slices.Contains(h.Secrets, s)
	})
}

// Maintain follows a confirmed renewal. It records the holder if the store lacks something of it,
// and deletes what other nodes have left.
func (l *Lease) Maintain(ctx context.Context, members []string) error {
	named := l.mayRecordName(members)
	if named || l.isHolderOutdated() {
		c := l.own.Cluster
		if c.Founded == 0 && l.ownHolder.Cluster.Is(c) {
			c.Founded = l.ownHolder.Cluster.Founded
		}
		return l.storeHolder(ctx, c, named)
	}
	ctx, cancel := context.WithTimeout(ctx, Interval)
	defer cancel()
	for run, n := range l.view.nodes {
		if l.isLeftBehind(n, members) {
			if err := l.delete(ctx, run, n.Spaces); err != nil {
				return err
			}
		}
	}
	for run := range l.view.commits {
		if _, hasRecord := l.view.nodes[run]; !hasRecord {
			return l.delete(ctx, run, nil)
		}
	}
	return nil
}

// isHolderOutdated reports whether the store lacks something that this node knows of its cluster.
func (l *Lease) isHolderOutdated() bool {
	own, stored := l.own.Cluster, &l.view.holder
	secrets := l.secrets()
	return stored.isEarly || stored.Cluster.Generation != own.Generation ||
		l.view.leased != own.Generation ||
		stored.Cluster.Founded == 0 && own.Founded != 0 ||
		len(secrets) > 0 && !slices.Contains(stored.Secrets, secrets[0])
}

// isLeftBehind reports whether a record is no longer needed. That of a member stays although it is
// silent, because a successor must find its numbers.
func (l *Lease) isLeftBehind(n watched, members []string) bool {
	if n.silent < Duration {
		return false
	}
	if !n.Cluster.Is(l.own.Cluster) || !slices.Contains(members, n.Name) {
		return true
	}
	for _, other := range l.view.nodes {
		if other.Name == n.Name && other.silent < Duration {
			return true // n is from an earlier run of that member
		}
	}
	return false
}

// Release deletes the record of this node. The lease ends when all nodes have done so.
func (l *Lease) Release(ctx context.Context) error {
	if l.own.writes == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, Interval)
	defer cancel()
	return l.delete(ctx, l.run, l.own.Spaces)
}

// delete deletes the records of a node, and the Spaces that they name. The Fences of those are the
// times at which their node started to write them.
func (l *Lease) delete(ctx context.Context, run string, spaces []string) error {
	ops := []kv.Op{put(nodePrefix+run, nil), put(commitsPrefix+run, nil)}
	fences := make(map[string]kv.Fence)
	for _, space := range spaces {
		ops = append(ops, kv.Op{Space: space})
		fences[space] = kv.Fence{Epoch: l.wallTime()}
	}
	_, err := l.cfg.Store.CommitFenced(ctx, ops, fences)
	return err
}
