package lease

import (
	"encoding/hex"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	r := Record{
		Name: "c01", Cluster: Cluster{Generation: 2, ID: 3, Founded: 6}, Address: "192.0.2.1:17946",
		Spaces: []string{"sign/c01"}, writes: 5, renewals: 4, commits: 7, claims: true,
		clusterName: "production", age: 1014, hasAge: true,
	}
	h := Holder{
		Cluster: r.Cluster, First: 8, Secrets: []string{"fingerprint"}, origin: 13, isEarly: true,
		inherited: map[string]inheritance{"run": {numbers{10, 11}, 12}},
	}
	formattest.Check(t, func(f *formattest.File) {
		f.Text("keys", strings.Join([]string{leasedKey, nodePrefix, commitsPrefix, holderKey, nameKey}, " "))
		f.Text("keys of marks", markKey(204)+" "+keepLogKey)
		f.Bytes("generation", encodeNumber(203))
		f.Bytes("name", encodeName("production"))
		record, err := decodeRecord(f.Bytes("record of a node", r.encode()))
		require.NoError(t, err)
		require.Equal(t, r, record)
		holder, err := DecodeHolder(f.Bytes("holder", h.Encode()))
		require.NoError(t, err)
		require.Equal(t, h, holder)
	})
	level8, err := hex.DecodeString("01020306080d0901010b66696e6765727072696e74010372756e0a0b0c")
	require.NoError(t, err)
	holder, err := DecodeHolder(level8)
	require.NoError(t, err)
	require.Equal(t, h, holder)
	for cut := range len(h.Encode()) {
		_, err := DecodeHolder(h.Encode()[:cut])
		require.Error(t, err)
	}

	// The records of levels 7 and 8 are the start of the present one.
	early := Record{
		Name: r.Name, Cluster: Cluster{Generation: 2, ID: 3}, Address: r.Address, Spaces: r.Spaces,
		writes: 5, renewals: 4, isEarly: true,
	}
	withoutAge := r
	withoutAge.age = 0
	withoutAge.hasAge = false
	var whole []Record
	for cut := range len(r.encode()) {
		if read, err := decodeRecord(r.encode()[:cut]); err == nil {
			whole = append(whole, read)
		}
	}
	require.Equal(t, []Record{early, withoutAge}, whole)
}
