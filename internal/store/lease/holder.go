package lease

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
)

// Holder is the last cluster that has started in a store, or has taken it back. The zero value
// stands for an empty store.
type Holder struct {
	Cluster Cluster
	// First is the generation with which the cluster started.
	First uint64
	// Secrets has the fingerprints of the cluster's secrets. It is empty if they are not known.
	Secrets []string

	// origin is Cluster.Founded of the first cluster of its line: the one that started with an
	// empty store, and whose data it has inherited.
	origin uint64
	// inherited has the last writes of earlier clusters with which this one started, by the run of
	// their node. It lists up to keptClusters clusters.
	inherited map[string]inheritance
	// isEarly is set if the store has no record of the Holder, since that is from before level 8.
	isEarly bool
}

// numbers are those of the last renewal and of the last commit of a node.
type numbers struct{ renewals, commits uint64 }

// includes reports whether a store with the numbers n has the writes up to other.
func (n numbers) includes(other numbers) bool {
	return n.renewals >= other.renewals && n.commits >= other.commits
}

// inheritance is what a cluster has got from one node of an earlier cluster.
type inheritance struct {
	numbers
	founded uint64 // of that cluster
}

// keptClusters is the number of earlier clusters whose nodes a Holder lists.
const keptClusters = 16

// hasTakenBack reports whether the cluster has raised its generation since it started.
func (h *Holder) hasTakenBack() bool { return h.Cluster.Generation > h.First }

// beganWith reports whether h surely started with the writes of a node of another
// cluster.
func (h *Holder) beganWith(c Cluster, run string, confirmed numbers) bool {
	if h.isEarly {
		return h.Cluster.Generation > c.Generation
	}
	in, listed := h.inherited[run]
	return listed && in.includes(confirmed)
}

// nextFounded returns Cluster.Founded for a cluster that follows h. The random part tells clusters
// apart that are founded at the same time.
func (h *Holder) nextFounded(now uint64) uint64 {
	return max(now, h.Cluster.Founded) + 1 + rand.Uint64N(uint64(time.Millisecond))
}

// succeededBy returns the Holder for a cluster that starts in the store of h. nodes are the records
// in that store.
func (h *Holder) succeededBy(c Cluster, nodes map[string]watched) Holder {
	next := Holder{
		Cluster: c, First: c.Generation,
		origin: cmp.Or(h.origin, c.Founded), inherited: make(map[string]inheritance),
	}
	maps.Copy(next.inherited, h.inherited)
	for run, n := range nodes {
		if n.renewals > 0 && n.Cluster.Is(h.Cluster) {
			next.inherited[run] = inheritance{n.numbers(), h.Cluster.Founded}
		}
	}
	next.shortenList()
	return next
}

// shortenList removes a cluster from the list if that is too long. It takes the earliest one that
// has not run longer than a later one. So a node that crashes again and again pushes out only its
// own clusters, and not the one that has worked before it.
func (h *Holder) shortenList() {
	renewals := make(map[uint64]uint64) // the most of any node, by Cluster.Founded
	for _, in := range h.inherited {
		renewals[in.founded] = max(renewals[in.founded], in.renewals)
	}
	if len(renewals) <= keptClusters {
		return
	}
	clusters := slices.Sorted(maps.Keys(renewals))
	removed := clusters[0]
	mostLater := uint64(0)
	for _, founded := range slices.Backward(clusters) {
		if renewals[founded] <= mostLater {
			removed = founded
		}
		mostLater = max(mostLater, renewals[founded])
	}
	maps.DeleteFunc(h.inherited, func(_ string, in inheritance) bool {
		return in.founded == removed
	})
}

// Encode returns the bytes that DecodeHolder reads.
func (h *Holder) Encode() []byte {
	b := record.New()
	c := h.Cluster
	for _, n := range []uint64{c.Generation, c.ID, c.Founded, h.First, h.origin} {
		b = codec.AppendUint(b, n)
	}
	// Level 8 takes a Holder for the successor of all clusters that were founded up to this time.
	b = codec.AppendUint(b, 0)
	b = codec.AppendBool(b, h.isEarly)
	b = appendStrings(b, h.Secrets)
	b = codec.AppendUint(b, uint64(len(h.inherited)))
	for _, run := range slices.Sorted(maps.Keys(h.inherited)) {
		in := h.inherited[run]
		b = codec.AppendString(b, run)
		for _, n := range []uint64{in.renewals, in.commits, in.founded} {
			b = codec.AppendUint(b, n)
		}
	}
	return b
}

// DecodeHolder reads the result of Encode.
func DecodeHolder(value []byte) (Holder, error) {
	in, err := record.Open(value)
	if err != nil {
		return Holder{}, err
	}
	h := Holder{
		Cluster:   Cluster{Generation: in.Uint(), ID: in.Uint(), Founded: in.Uint()},
		First:     in.Uint(),
		origin:    in.Uint(),
		inherited: make(map[string]inheritance),
	}
	in.Uint() // see Encode
	h.isEarly = in.Bool()
	h.Secrets = readStrings(in)
	for range in.Count() {
		run := in.String()
		h.inherited[run] = inheritance{numbers{in.Uint(), in.Uint()}, in.Uint()}
	}
	return h, in.Err()
}
