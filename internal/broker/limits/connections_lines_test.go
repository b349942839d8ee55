package limits

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Only so many CONNECTs of one line are handled at the same time. The next ones wait, but not
// forever. Those of other lines do not wait.
func TestConnectsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lines ConnectLines
		var releases []func()
		take := func(owner string) error {
			release, err := lines.Take(t.Context(), LineKey{Owner: owner})
			if err == nil {
				releases = append(releases, release)
			}
			return err
		}
		began := time.Now()
		for range concurrentConnects {
			require.NoError(t, take("busy"))
		}
		require.NoError(t, take("other"))
		require.ErrorIs(t, take("busy"), errLineTimeout)
		require.Equal(t, syncx.MaxTimeInLine, time.Since(began))
		time.AfterFunc(time.Minute, releases[0])
		require.NoError(t, take("busy"))
		for _, release := range releases[1:] {
			release()
		}
		synctest.Wait() // for the timer, which releases the last turn
		require.Empty(t, lines.byKey)
	})
}
