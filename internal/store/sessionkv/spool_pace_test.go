package sessionkv

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPaceLetsReadersGetOneRoundAheadOfTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pace
		waited := func() time.Duration {
			began := time.Now()
			p.Await(t.Context())
			return time.Since(began)
		}
		require.Nil(t, p.Add(paceEntries-1))
		stored := p.Add(1)
		require.Nil(t, p.Add(paceEntries-1))
		require.Zero(t, waited())

		require.Nil(t, p.Add(1))
		require.Equal(t, paceTimeout, waited(), "the store hangs")
		time.AfterFunc(time.Millisecond, stored)
		require.Equal(t, time.Millisecond, waited())

		require.NotNil(t, p.Add(1), "the next round")
		require.Zero(t, waited())
	})
}
