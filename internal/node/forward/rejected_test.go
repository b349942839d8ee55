package forward

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/store/kv"
)

// The next batch waits for earlier refusals, unless all their causes would refuse it too.
func TestBatchWaitsForRefusals(t *testing.T) {
	type lanes = []*kv.Writer
	a, b := new(kv.Writer), new(kv.Writer)
	for name, c := range map[string]struct {
		causes   []lanes // of each refused batch
		refusing lanes
		waits    bool
	}{
		"no refusal":                     {nil, nil, false},
		"the shard still refuses":        {[]lanes{{a}}, lanes{a}, false},
		"the shard works again":          {[]lanes{{a}}, nil, true},
		"only another shard refuses":     {[]lanes{{a}}, lanes{b}, true},
		"one of two shards works again":  {[]lanes{{a, b}}, lanes{b}, true},
		"a second shard fails":           {[]lanes{{a}, {a, b}}, lanes{a, b}, false},
		"one shard fails after another":  {[]lanes{{a}, {b}}, lanes{b}, true},
		"other sessions have refused":    {[]lanes{nil}, lanes{a}, true},
		"other sessions, then the shard": {[]lanes{nil, {a}}, lanes{a}, true},
	} {
		t.Run(name, func(t *testing.T) {
			var r Rejections
			for i, causes := range c.causes {
				r.Add("n", BatchID{Index: 1, Number: uint64(i + 1)}, causes)
			}
			_, waits := r.pending("n", c.refusing)
			require.Equal(t, c.waits, waits)
		})
	}
}

func TestOnlyTheLastRefusalIsConfirmed(t *testing.T) {
	var r Rejections
	first, last := BatchID{Index: 1, Number: 1}, BatchID{Index: 1, Number: 2}
	r.Add("n", last, nil)
	r.Add("n", first, nil) // batches are answered in any order
	r.confirm("n", first)
	id, waits := r.pending("n", nil)
	require.True(t, waits)
	require.Equal(t, last, id)
	r.confirm("n", last)
	_, waits = r.pending("n", nil)
	require.False(t, waits)
}
