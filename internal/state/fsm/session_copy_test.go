package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	core "github.com/shoalmq/shoal/internal/state/session"
)

func TestPagesHaveEachEntryOnce(t *testing.T) {
	entry := func(seq uint64) core.Entry { return core.Entry{Seq: seq, Msg: new(core.Message)} }
	queue := core.New(new(core.Limits), nil, new(core.Rings))
	c := &SessionCopy{Expiry: 1, Last: 5, More: true, held: []core.Entry{entry(2), entry(5)}}
	c.AddMissed([]core.Entry{entry(6)})
	for _, page := range []struct{ read, want []uint64 }{
		{read: []uint64{1, 3, 4}, want: []uint64{1, 2, 3}},
		{read: []uint64{4, 6}, want: []uint64{4, 5, 6}}, // the 6 in the queue came after the copy
	} {
		require.True(t, c.More)
		require.False(t, c.MayMove())
		p := c.NextPage(core.Size{Len: 2, Bytes: 1 << 20})
		for _, seq := range page.read {
			if !p.Add(new(entry(seq))) {
				break
			}
		}
		require.Empty(t, p.End(queue))
		var got []uint64
		for _, e := range c.Entries {
			got = append(got, e.Seq)
		}
		require.Equal(t, page.want, got)
	}
	require.False(t, c.More)
}
