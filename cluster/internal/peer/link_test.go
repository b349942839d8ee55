package peer

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// After a frame was sent, the link no longer refers to its batches, which may be large.
func TestSentFrameIsReleased(t *testing.T) {
	l := newLink(t.Context(), nil, 1)
	for range 3 {
		l.push(make([]byte, 10), nil)
	}
	var f peerpb.Frame
	require.True(t, l.fill(&f))
	require.Len(t, f.Batches, 3)
	require.False(t, l.fill(&f))
	for _, b := range f.Batches[:cap(f.Batches)] {
		require.Nil(t, b)
	}
}
