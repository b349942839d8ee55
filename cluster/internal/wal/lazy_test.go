package wal

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestLazyEntriesDelayNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := openTestLog(t, t.TempDir())
		l.isLazy = func(e *raft.Log) bool { return e.Index != 3 }
		syncedAfter := func(d time.Duration) bool {
			synctest.Sleep(d)
			l.mu.RLock()
			defer l.mu.RUnlock()
			return !l.dirty
		}
		store := func(index uint64) {
			require.NoError(t, l.StoreLog(&raft.Log{Index: index, Term: 1, Type: raft.LogCommand}))
		}
		store(1)
		require.False(t, syncedAfter(lazySyncDelay-1))
		require.True(t, syncedAfter(1))
		store(2)
		require.False(t, syncedAfter(syncDelay))
		store(3)
		store(4)
		require.True(t, syncedAfter(syncDelay))
		require.NoError(t, l.Close())
	})
}
