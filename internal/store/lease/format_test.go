package lease

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	r := Record{
		Name: "c01", Cluster: Cluster{Generation: 2, ID: 3}, Address: "192.0.2.1:17946",
		Spaces: []string{"sign/c01"}, writes: 5, renewals: 4,
	}
	formattest.Check(t, func(f *formattest.File) {
		f.Text("keys", leasedKey+" "+nodePrefix)
		f.Bytes("generation", encodeNumber(203))
		f.Bytes("record of a node", r.encode())
	})
	read, err := decodeRecord(r.encode())
	require.NoError(t, err)
	require.Equal(t, r, read)
	for cut := range len(r.encode()) {
		_, err := decodeRecord(r.encode()[:cut])
		require.Error(t, err)
	}
}
