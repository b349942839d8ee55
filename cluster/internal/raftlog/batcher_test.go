package raftlog

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyManyStableCommandsAreDelayed(t *testing.T) {
	many := &batch{head: batchHead{stable: true}, proposals: make([]proposal, manyCommands)}
	few := &batch{head: many.head, proposals: many.proposals[:1]}
	b := new(batcher)
	require.Equal(t, maxGroupDelay, b.groupDelay(many, time.Second))
	require.Equal(t, time.Microsecond, b.groupDelay(many, time.Microsecond))
	require.Zero(t, b.groupDelay(few, time.Second))
	require.Zero(t, b.groupDelay(&batch{proposals: many.proposals}, time.Second))
	b.bytes = batchBytes
	require.Zero(t, b.groupDelay(many, time.Second))
}
