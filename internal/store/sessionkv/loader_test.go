package sessionkv

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/session"
)

func TestSessionWithADamagedMetaNeverExpires(t *testing.T) {
	op := SharedMetaOp("client", &fsm.Meta{Expiry: 60, DisconnectedAt: 1 << 30}, 7)
	l := NewLoader()
	require.NoError(t, l.Read(op.Key, op.Value))
	require.Equal(t, fsm.Session{Expiry: 60, DisconnectedAt: 1 << 30, Epoch: 7}, l.Session)

	l = NewLoader()
	require.Error(t, l.Read(op.Key, op.Value[:3]))
	require.True(t, l.Found)
	require.Equal(t, uint32(math.MaxUint32), l.Session.Expiry)
}

func TestBacklogRecordMarksTheEntriesInDoubt(t *testing.T) {
	l := NewLoader()
	op := BacklogOp("client", &fsm.Backlog{LastPaged: 2, InDoubt: 1}, nil)
	require.NoError(t, l.Read(op.Key, op.Value))
	for seq := uint64(1); seq <= 2; seq++ {
		op = EntryOp("client", &session.Entry{Seq: seq, QoS: 1, Msg: &session.Message{TopicName: "t"}})
		require.NoError(t, l.Read(op.Key, op.Value))
		require.Equal(t, seq == 1, l.Session.Entries[seq-1].PossiblyDelivered)
	}
	require.ErrorIs(t, l.Read([]byte("?"), op.Value), codec.ErrMalformed)
}
