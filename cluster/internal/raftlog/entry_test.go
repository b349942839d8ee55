package raftlog

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestStableBatchesAndEntriesOfRaftNeedTheDisk(t *testing.T) {
	batch := func(stable bool) *raft.Log {
		head := batchHead{node: "a", first: 1, count: 1, stable: stable}
		return &raft.Log{Type: raft.LogCommand, Data: appendBatchHead(nil, head)}
	}
	require.False(t, needsDisk(batch(false)))
	require.True(t, needsDisk(batch(true)))
	require.True(t, needsDisk(&raft.Log{Type: raft.LogConfiguration, Data: []byte("x")}))
}
