package diskstore

import (
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// The keys are few, so that a Commit often changes one several times. Some are in memory, others
// in tables.
func TestCommitHasTheEffectOfItsOpsInOrder(t *testing.T) {
	s := opened(t, config(filepath.Join(t.TempDir(), "db")))
	m := make(model)
	random := rand.New(rand.NewPCG(1, 2))
	alphabet := []byte{0, 1, 'q', 0xff}
	m.commit(t, s, Op{Space: "a", Key: []byte{0}, Value: []byte{}})
	for round := range 150 {
		ops := make([]Op, random.IntN(80))
		for i := range ops {
			op := &ops[i]
			op.Space = []string{"a", "ab"}[random.IntN(2)]
			if random.IntN(150) == 0 {
				continue
			}
			for range 1 + random.IntN(3) {
				op.Key = append(op.Key, alphabet[random.IntN(len(alphabet))])
			}
			if random.IntN(2) == 0 {
				op.Value = []byte(strconv.Itoa(round*100 + i))
			}
		}
		m.commit(t, s, ops...)
		m.check(t, s)
		if round%30 == 0 {
			require.NoError(t, s.db.pebble.Flush())
		}
	}
}

func TestWhatACommitAddsAndDeletesIsNotWritten(t *testing.T) {
	s := opened(t, config(filepath.Join(t.TempDir(), "db")))
	put := func(key string) Op { return Op{Space: "a", Key: []byte(key), Value: make([]byte, 100)} }
	remove := func(key string) Op { return Op{Space: "a", Key: []byte(key)} }
	require.NoError(t, s.Commit(t.Context(), []Op{put("q2"), put("q4")}))
	require.NoError(t, s.db.pebble.Flush())

	w := newWriter(s.db.pebble, 0)
	defer w.batch.Close()
	require.NoError(t, w.applyAll([]Op{
		put("q1"), put("q2"), put("q3"), remove("q1"), remove("q2"), remove("q3"), remove("q4"),
	}))
	require.EqualValues(t, 2, w.batch.Count(), "only q2 and q4 were stored before")
	require.Greater(t, w.garbage, int64(200))
}
