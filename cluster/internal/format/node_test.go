package format

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/codec"
)

func TestRoundTrip(t *testing.T) {
	for _, n := range []shoal.Node{
		{},
		{Name: "c01", Incarnation: 1 << 63, ServerReference: "host:1883"},
		{Name: "c01", Attributes: map[string]string{
			"raft": "10.0.0.1:8946",
			"peer": "10.0.0.1:9946", "": "",
		}},
	} {
		b := AppendNode([]byte("before"), n)
		r := codec.NewReader(append(b[6:], "after"...))
		require.Equal(t, n, ReadNode(r))
		require.NoError(t, r.Err())
		require.Equal(t, "after", string(r.Rest()))
	}
}

func TestEqualNodesHaveEqualBytes(t *testing.T) {
	n := shoal.Node{Name: "c", Attributes: map[string]string{
		"a": "1", "b": "2", "c": "3",
		"d": "4",
	}}
	first := AppendNode(nil, n)
	for range 20 {
		require.Equal(t, first, AppendNode(nil, n))
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(AppendNode(nil, shoal.Node{
		Name: "c01", Incarnation: 7, ServerReference: "x:1",
		Attributes: map[string]string{"k": "v"},
	}))
	f.Add([]byte{version, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		r := codec.NewReader(b)
		n := ReadNode(r)
		if r.Err() != nil {
			return
		}
		r = codec.NewReader(AppendNode(nil, n))
		again := ReadNode(r)
		require.NoError(t, r.Err())
		require.Empty(t, r.Rest())
		require.Len(t, again.Attributes, len(n.Attributes))
		require.Equal(t, n.Name, again.Name)
	})
}
