package spool

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/formattest"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/session"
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
		sample("entry", EntryOp("s", &e))
		read, _, err := ReadEntry(EntryOp("s", &e).Value)
		require.NoError(t, err)
		require.Equal(t, e, read)
		e.SharesBody = true
		sample("entry with a shared body", EntryOp("s", &e))
		NewBodies(func(ops ...kv.Op) { sample("body", ops[0]) }).Acquire(m)
		sample("in doubt", InDoubtOp("s", 300))
	})
}
