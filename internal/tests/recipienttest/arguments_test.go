package recipienttest

import (
	"bytes"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

// These are siblings of the last two columns that belong to no row.

func TestRestoreRefusesAnEmptyListOfTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := start(t, subscription, settings{})
		var backup bytes.Buffer
		_, err := s.broker().Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		s.detach()
		given := s.give("t/1", 1)
		_, err = s.broker().Restore(t.Context(), &backup,
			shoal.BackupOptions{Tables: []string{}, Replace: true, TempDir: t.TempDir()})
		require.ErrorIs(t, err, shoal.ErrInvalidArgument)
		s.attach()
		require.Equal(t, given, s.received())
	})
}

// An earlier release has accepted such rules. They must not stop the others.
func TestStoredRuleKeepsItsUsableFilters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := start(t, ruled, settings{})
		for name, filters := range map[string]string{"mixed": `"u/#","$stream/history/#"`, "useless": `"$stream/history/#"`} {
			_, err := s.broker().Table("shoal.rules").Put(t.Context(), shoal.Record{
				Key: name, Value: []byte(`{"name":"","filters":[` + filters + `],"actions":[{"topic":"out"}]}`),
			})
			require.NoError(t, err)
		}
		s.works()
		require.Equal(t, s.give("u/1", 1), s.received())
		require.Regexp(t, `"useless".*"problem":.*package streams`, s.show("/api/v2/rules"))
	})
}
