package raftlog

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	state "github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
)

func TestOnlyRetainedMessagesOfQoS0AreUnawaited(t *testing.T) {
	batch := func(stable bool, commands ...[]byte) *raft.Log {
		b := appendBatchHead(nil, batchHead{first: 1, count: uint64(len(commands)), stable: stable})
		for _, cmd := range commands {
			b = codec.AppendBytes(b, cmd)
		}
		return &raft.Log{Type: raft.LogCommand, Data: b}
	}
	qos0 := record.AppendMessage(state.RetainCommand(), &session.Message{TopicName: "t", Retain: true})
	qos1 := record.AppendMessage(state.RetainCommand(), &session.Message{TopicName: "t", QoS: 1})
	require.True(t, isUnawaited(batch(false, qos0, qos0)))
	require.False(t, isUnawaited(batch(true, qos0)))
	require.False(t, isUnawaited(batch(false, qos0, qos1)))
	require.False(t, isUnawaited(batch(false, state.NoChangesCommand(), qos0)))
}
