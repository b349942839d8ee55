package lease

import (
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
)

// Cluster identifies a cluster. The zero value stands for none.
type Cluster struct {
	Generation uint64
	// ID is a random number for a cluster of disposable replicas, and 0 for other clusters.
	ID uint64
}

// Record is what a node tells the others through the store.
type Record struct {
	Name    string
	Cluster Cluster // that the node belongs to, wants to join, or claims
	// Address is where other replicas reach a disposable replica. Spaces are those that are deleted
	// when it has gone.
	Address string
	Spaces  []string

	writes   uint64
	renewals uint64 // 0 if the node has never held or claimed the lease for Cluster
}

func (r *Record) encode() []byte {
	b := codec.AppendString(record.New(), r.Name)
	for _, n := range []uint64{r.Cluster.Generation, r.Cluster.ID, r.writes, r.renewals} {
		b = codec.AppendUint(b, n)
	}
	b = codec.AppendString(b, r.Address)
	b = codec.AppendUint(b, uint64(len(r.Spaces)))
	for _, space := range r.Spaces {
		b = codec.AppendString(b, space)
	}
	return b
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
	}
	for range in.Count() {
		r.Spaces = append(r.Spaces, in.String())
	}
	return r, in.Err()
}

func encodeNumber(n uint64) []byte { return codec.AppendUint(record.New(), n) }

func decodeNumber(value []byte) (uint64, error) {
	in, err := record.Open(value)
	if err != nil {
		return 0, err
	}
	return in.Uint(), in.Err()
}
