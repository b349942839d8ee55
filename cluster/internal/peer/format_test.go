package peer

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

// Each field is a sample of its own, because older programs ignore a new one.
func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		file := peerpb.File_github_com_shoalmq_shoal_peer_proto
		for i := range file.Messages().Len() {
			fields := file.Messages().Get(i).Fields()
			for j := range fields.Len() {
				d := fields.Get(j)
				f.Text(string(d.FullName()), fmt.Sprint(d.Cardinality(), d.Kind(), d.Number()))
			}
		}
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				d := methods.Get(j)
				f.Text(string(d.FullName()), fmt.Sprintf("%s, stream %t; %s, stream %t",
					d.Input().Name(), d.IsStreamingClient(), d.Output().Name(), d.IsStreamingServer()))
			}
		}
		frame, err := newCodec().Marshal(&peerpb.Frame{First: 201, Batches: [][]byte{{1}, {2, 3}}})
		require.NoError(t, err)
		f.Bytes("frame", frame.Materialize())
	})
}
