package sessionkv

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	m := &session.Message{
		ID: session.ID{Origin: 7, Number: 9}, TopicName: "t", Publisher: "p", QoS: 1, Payload: []byte("body"),
	}
	m.SetArrivedAt(1 << 60)
	formattest.Check(t, func(f *formattest.File) {
		sample := func(name string, op kv.Op) {
			f.Text(name+", space", op.Space)
			f.Bytes(name+", key", op.Key)
			f.Bytes(name+", value", op.Value)
		}
		e := session.Entry{Msg: m, Seq: 3, QoS: 1}
		sample("entry", SpoolEntryOp("s", &e))
		read, _, err := ReadEntry(SpoolEntryOp("s", &e).Value)
		require.NoError(t, err)
		require.Equal(t, e, read)
		timed := session.Entry{Msg: formattest.Timed(), Seq: 3, QoS: 1}
		sample("timed entry", SpoolEntryOp("s", &timed))
		read, _, err = ReadEntry(SpoolEntryOp("s", &timed).Value)
		require.NoError(t, err)
		require.Equal(t, timed, read)
		e.SharesBody = true
		sample("entry with a shared body", SpoolEntryOp("s", &e))
		NewBodies(func(ops ...kv.Op) { sample("body", ops[0]) }).Acquire(m)
		sample("summary", (&Summary{SharesBodies: true}).Update("s", &session.Paged{
			From: 3, Through: 300, Size: session.Size{Len: 201, Bytes: 2002}, FirstExpiry: 1 << 60,
			ArrivedAt: 1 << 59, Groups: map[string]session.Size{"g": {Len: 5, Bytes: 600}},
		})[0])
		sample("in doubt", InDoubtOp("s", 300))

		store := &mapStore{spaces: map[string]map[string][]byte{}}
		long := *m
		long.ID.Number = 10
		long.Payload = make([]byte, ShareFrom)
		runs, _, err := openRuns(t.Context(), store)
		require.NoError(t, err)
		require.NoError(t, runs.Write(t.Context(), []fsm.Stretch{{Run: 301, Before: 302, Entries: []session.Entry{
			{Msg: m, Seq: 503, QoS: 1}, {Msg: &long, Seq: 504, QoS: 1}, {Msg: &long, Seq: 505, QoS: 1},
		}}}))
		for _, space := range slices.Sorted(maps.Keys(store.spaces)) {
			for i, key := range slices.Sorted(maps.Keys(store.spaces[space])) {
				sample(fmt.Sprint("backlog of a node, ", space, " ", i),
					kv.Op{Space: space, Key: []byte(key), Value: store.spaces[space][key]})
			}
		}
	})
}
