package format

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormatSamplesAreOfTheNewestLevel(t *testing.T) {
	require.Equal(t, formattest.Level, OwnLevels().Newest, `see "Formats" in docs/contributing.md`)
}

func TestFormat(t *testing.T) {
	n := shoal.Node{
		Name: "name", Incarnation: 201, ServerReference: "reference",
		Attributes: map[string]string{"k1": "v1", "k2": "v2"},
	}
	formattest.Full(t, &n)
	formattest.Check(t, func(f *formattest.File) {
		f.Text("announcement", Levels{Oldest: 2, Newest: 13}.String())
		// A node is encoded in this way in gossip, in the replicated log and in snapshots.
		r := codec.NewReader(f.Bytes("node", AppendNode(nil, n)))
		require.Equal(t, n, ReadNode(r))
		require.NoError(t, r.Err())
		require.Empty(t, r.Rest())
	})
}
