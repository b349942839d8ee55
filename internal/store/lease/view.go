package lease

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/store/kv"
)

const (
	leasedKey     = "leased"
	holderKey     = "holder"
	nameKey       = "name"
	nodePrefix    = "node/"
	commitsPrefix = "commits/"
)

// view is what a node has read from the store. Its methods do no I/O.
type view struct {
	generation uint64
	leased     uint64 // the last generation that has had a lease
	holder     Holder
	name       string
	nodes      map[string]watched // by run
	commits    map[string]uint64  // by run
	marks      []uint64
	keepsLog   bool // the store has keepLogKey
	hasLevel   bool // the store says the format level of this program
}

// watched is a Record, and what this node has seen of it so far.
type watched struct {
	Record
	// silent and unrenewed are the times for which it has seen no write and no renewal.
	silent, unrenewed time.Duration
	// hasRenewed is set if it has seen the count of renewals grow. Otherwise the record may be left
	// from a node that has ended.
	hasRenewed bool
}

// readView reads the store. last is the view from a time elapsed before.
func readView(ctx context.Context, store kv.Storage, last *view, elapsed time.Duration,
) (view, error) {
	v := view{nodes: make(map[string]watched), commits: make(map[string]uint64)}
	err := store.Scan(ctx, kv.SpaceCluster, nil, func(key, value []byte) (err error) {
		switch string(key) {
		case string(kv.GenerationKey):
			v.generation, err = decodeNumber(value)
		case kv.LevelKey:
			v.hasLevel, err = kv.CheckLevel(value)
		default:
			v.add(string(key), bytes.Clone(value))
		}
		return err
	})
	for run, n := range v.nodes {
		n.commits = max(n.commits, v.commits[run])
		v.nodes[run] = last.nodes[run].after(elapsed, n.Record)
	}
	return v, err
}

// add adds an entry of the store. It ignores a damaged one, which is written again.
func (v *view) add(key string, value []byte) {
	if run, ok := strings.CutPrefix(key, nodePrefix); ok {
		if r, err := decodeRecord(value); err == nil {
			v.nodes[run] = watched{Record: r}
		}
		return
	}
	if run, ok := strings.CutPrefix(key, commitsPrefix); ok {
		v.commits[run], _ = decodeNumber(value)
		return
	}
	if number, ok := strings.CutPrefix(key, markPrefix); ok {
		if mark, err := strconv.ParseUint(number, 10, 64); err == nil {
			v.marks = append(v.marks, mark)
		}
		return
	}
	switch key {
	case keepLogKey:
		v.keepsLog = true
	case leasedKey:
		v.leased, _ = decodeNumber(value)
	case nameKey:
		v.name, _ = decodeName(value)
	case holderKey:
		if h, err := DecodeHolder(value); err == nil {
			v.holder = h
		}
	}
}

// inferHolder sets the holder if the last generation is from before level 8, and so has not
// recorded itself. own is the cluster of this node.
func (v *view) inferHolder(own Cluster) {
	if v.holder.Cluster.Generation == v.generation {
		return
	}
	c := Cluster{Generation: v.generation}
	if own.Generation == v.generation {
		c = own
	} else {
		for _, n := range v.nodes {
			if n.renewals > 0 && n.Cluster.Generation == v.generation {
				c.ID = max(c.ID, n.Cluster.ID)
			}
		}
	}
	v.holder = Holder{Cluster: c, First: v.generation, isEarly: true}
}

// after returns what is known of a node whose record was read again.
func (w watched) after(elapsed time.Duration, r Record) watched {
	next := watched{Record: r}
	if r.writes == w.writes {
		next.silent = w.silent + elapsed
	}
	if r.renewals == w.renewals {
		next.unrenewed = w.unrenewed + elapsed
		next.hasRenewed = w.hasRenewed
	} else {
		next.hasRenewed = w.writes > 0 && r.renewals > w.renewals
	}
	return next
}

func (w *watched) numbers() numbers { return numbers{w.renewals, w.commits} }

// holdsLease reports whether the last renewal or claim of the node may still count.
func (w *watched) holdsLease() bool { return w.renewals > 0 && w.unrenewed < Duration }

// leaseOfHolder reports whether a node of the holder may have the lease, and whether it surely has.
func (v *view) leaseOfHolder() (possible, certain bool) {
	for _, n := range v.nodes {
		if n.holdsLease() && n.Cluster.Is(v.holder.Cluster) {
			possible = true
			certain = certain || n.hasRenewed
		}
	}
	return possible, certain
}

// hasLapsed reports whether a node of the holder has not released the lease, and so may still run.
func (v *view) hasLapsed(except string) bool {
	for run, n := range v.nodes {
		if run != except && n.renewals > 0 && n.Cluster.Is(v.holder.Cluster) {
			return true
		}
	}
	return false
}

// obstacles returns the names of the nodes that keep a new cluster from beginning.
func (v *view) obstacles(except string) (names []string) {
	for run, n := range v.nodes {
		isCurrent := n.Cluster.Generation >= v.generation || n.Cluster.Is(v.holder.Cluster)
		if run != except && n.holdsLease() && isCurrent {
			names = append(names, n.Name)
		}
	}
	return names
}

// lastGeneration returns the greatest generation that the store knows of.
func (v *view) lastGeneration() uint64 {
	last := v.generation
	for _, n := range v.nodes {
		last = max(last, n.Cluster.Generation)
	}
	return last
}

// addresses returns the sorted addresses of the nodes that belong to a cluster, or want to join it.
func (v *view) addresses(c Cluster) (list []string) {
	for _, n := range v.nodes {
		if n.Cluster.Is(c) {
			list = append(list, n.Address)
		}
	}
	slices.Sort(list)
	return list
}
