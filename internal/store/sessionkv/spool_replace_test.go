package sessionkv

import (
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// ages says for each key whether the Space has its "old" or its "new" record.
type ages map[string]string

func (a ages) commit(ops []kv.Op) {
	for _, op := range ops {
		maps.DeleteFunc(a, func(key, _ string) bool {
			return op.Key == nil || string(op.Key) <= key && key < string(op.End)
		})
		if op.Value != nil {
			a[string(op.Key)] = "new"
		}
	}
}

func TestReplaceLosesNoEntryBetweenItsCommits(t *testing.T) {
	const entries = 30
	body := make([]byte, partBytes/3)
	most := 0
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		same, sent := r.Uint64N(entries), r.Uint64N(8)
		var paged *session.Paged
		from := sent + 1 + r.Uint64N(15)
		if seed%2 == 0 {
			paged = &session.Paged{From: from, Through: from + r.Uint64N(5)}
		}
		have := ages{"m": "old", "r1": "old", "s1": "old"}
		want := make(ages)
		var ops []kv.Op
		put := func(key []byte) {
			ops = append(ops, kv.Op{Key: key, Value: []byte{1}, Body: body})
			want[string(key)] = "new"
		}
		put([]byte("m"))
		put([]byte("s2"))
		for seq := uint64(1); seq <= entries; seq++ {
			key := entryKey(seq)
			state := binary.BigEndian.AppendUint64([]byte{'p'}, seq)
			have[string(key)] = "old"
			if seq <= sent {
				have[string(state)] = "old"
			}
			switch {
			case paged != nil && paged.From <= seq && seq <= paged.Through:
				want[string(key)] = "old"
			case r.IntN(4) > 0: // otherwise it has ended
				put(key)
				if seq <= sent {
					put(state)
				}
			}
		}
		commits := ReplaceQueue("s", paged, same, ops)
		most = max(most, len(commits))
		for _, commit := range commits {
			require.Equal(t, "old", have["m"])
			for seq := same + 1; seq <= entries; seq++ {
				require.Equal(t, "old", have[string(entryKey(seq))], "it may be another message")
			}
			have.commit(commit)
			for key := range want {
				require.True(t, key == "s2" || have[key] != "", "seed %d, key %q", seed, key)
			}
		}
		require.Equal(t, want, have, "seed %d", seed)
	}
	require.Greater(t, most, 5)
}
