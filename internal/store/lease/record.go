package lease

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
)

// Cluster identifies a cluster. The zero value stands for none.
type Cluster struct {
	// Generation grows whenever the cluster takes the store back.
	Generation uint64
	// ID is a random number for a cluster of disposable replicas, and 0 for other clusters.
	ID uint64
	// Founded is about the time of founding by the founder's clock, in Unix nanoseconds. It is 0 if
	// that is not known, which it may not be for a cluster that started before format level 8.
	Founded uint64
}

// Is reports whether c and other are the same cluster, perhaps in different generations.
func (c Cluster) Is(other Cluster) bool {
	switch {
	case c.ID != 0 || other.ID != 0:
		return c.ID == other.ID
	case c.Founded != 0 && other.Founded != 0:
		return c.Founded == other.Founded
	}
	return c.Generation == other.Generation
}

// isOlderThan reports whether c was founded before other. Unless one has started with the data of
// the other, that is only as right as the clocks of their founders.
func (c Cluster) isOlderThan(other Cluster) bool { return c.Founded < other.Founded }

// Record is what a node tells the others through the store.
type Record struct {
	Name string
	// Cluster is the one that the node belongs to, wants to join, or claims. Between two clusters,
	// a disposable replica gives only the last generation that it was in.
	Cluster Cluster
	// Address is where other replicas reach a disposable replica. Spaces are those that are deleted
	// when it has gone.
	Address string
	Spaces  []string

	writes   uint64
	renewals uint64 // 0 if the node has never held or claimed the lease for Cluster

	// These exist from format level 8 on.
	commits     uint64 // the number of the node's last confirmed commit
	claims      bool   // Cluster has not begun yet
	clusterName string
	// isEarly is set for a record from before level 8.
	isEarly bool

	// age is that of Cluster when the record was written. It exists from format level 9 on.
	age    time.Duration
	hasAge bool
}

func (r *Record) encode() []byte {
	b := codec.AppendString(record.New(), r.Name)
	for _, n := range []uint64{r.Cluster.Generation, r.Cluster.ID, r.writes, r.renewals} {
		b = codec.AppendUint(b, n)
	}
	b = codec.AppendString(b, r.Address)
	b = appendStrings(b, r.Spaces)
	b = codec.AppendUint(b, r.Cluster.Founded)
	b = codec.AppendUint(b, r.commits)
	b = codec.AppendBool(b, r.claims)
	b = codec.AppendString(b, r.clusterName)
	return codec.AppendUint(b, uint64(r.age))
}

func decodeRecord(value []byte) (Record, error) {
	in, err := record.Open(value)
	if err != nil {
		return Record{}, err
	}
	r := Record{
		Name:     in.String(),
		Cluster:  Cluster{Generation: in.Uint(), ID: in.Uint()},
		writes:   in.Uint(),
		renewals: in.Uint(),
		Address:  in.String(),
		Spaces:   readStrings(in),
	}
	r.isEarly = !in.More()
	if !r.isEarly {
		r.Cluster.Founded = in.Uint()
		r.commits = in.Uint()
		r.claims = in.Bool()
		r.clusterName = in.String()
	}
	r.hasAge = in.More()
	if r.hasAge {
		r.age = time.Duration(in.Uint())
	}
	return r, in.Err()
}

func appendStrings(b []byte, list []string) []byte {
	b = codec.AppendUint(b, uint64(len(list)))
	for _, s := range list {
		b = codec.AppendString(b, s)
	}
	return b
}

func readStrings(in *codec.Reader) (list []string) {
	for range in.Count() {
		list = append(list, in.String())
	}
	return list
}

func encodeNumber(n uint64) []byte { return codec.AppendUint(record.New(), n) }

func decodeNumber(value []byte) (uint64, error) {
	in, err := record.Open(value)
	if err != nil {
		return 0, err
	}
	return in.Uint(), in.Err()
}

func encodeName(name string) []byte { return codec.AppendString(record.New(), name) }

func decodeName(value []byte) (string, error) {
	in, err := record.Open(value)
	if err != nil {
		return "", err
	}
	return in.String(), in.Err()
}
