package brokertest

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/storage/memory"
)

// unclosed is a store that a test can read after its broker has stopped.
type unclosed struct{ shoal.Storage }

func (unclosed) Close() error { return nil }

func entriesOf(t *testing.T, store shoal.Storage, space string) map[string][]byte {
	t.Helper()
	entries := make(map[string][]byte)
	require.NoError(t, store.Scan(t.Context(), space, nil, func(key, value []byte) error {
		entries[string(key)] = bytes.Clone(value)
		return nil
	}))
	return entries
}

func TestStoreSaysItsLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := unclosed{memory.New()}
		for range 2 {
			b := start(t, shoal.WithStorage(store))
			require.Empty(t, b.Bans())
			stop(t, b)
			require.Equal(t, fmt.Sprint(release.FormatLevel), string(entriesOf(t, store, kv.SpaceCluster)["level"]))

			// Releases up to 0.9 do not look at the level. They open each record among the bans.
			bans := entriesOf(t, store, kv.SpaceBans)
			require.Len(t, bans, 1)
			for _, value := range bans {
				_, err := record.Open(value)
				require.ErrorIs(t, err, record.ErrVersion)
			}
		}
	})
}

func TestStoreOfALaterLevelIsRefused(t *testing.T) {
	for _, level := range []string{fmt.Sprint(release.FormatLevel + 1), "1000", "12 and more"} {
		synctest.Test(t, func(t *testing.T) {
			store := unclosed{memory.New()}
			require.NoError(t, store.Commit(t.Context(), []shoal.Op{
				{Space: kv.SpaceCluster, Key: []byte("level"), Value: []byte(level)},
			}))
			b, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(store))
			require.NoError(t, err)
			err = b.Start(t.Context())
			require.ErrorContains(t, err, level)
			require.ErrorContains(t, err, "start the release that has written it, or restore")
			require.Equal(t, level, string(entriesOf(t, store, kv.SpaceCluster)["level"]))
			require.Empty(t, entriesOf(t, store, kv.SpaceBans))
		})
	}
}
