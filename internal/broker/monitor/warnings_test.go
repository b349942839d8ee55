package monitor

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// running returns Warnings, and a function that returns its reports since the last call.
func running(ctx context.Context) (c *Warnings, reported func() []Warning) {
	c = NewWarnings()
	reports := make(chan Warning, 10*maxWarnedClients)
	go c.Run(ctx, func(w Warning) { reports <- w })
	return c, func() (list []Warning) {
		synctest.Wait()
		for len(reports) > 0 {
			list = append(list, <-reports)
		}
		return list
	}
}

func TestFirstEventIsReportedAndRepetitionsAreSummedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		c, reported := running(ctx)
		full, slow := WarningKey{Reason: "full", ClientID: "a"}, WarningKey{Reason: "slow", ClientID: "a"}
		for i := range 5 {
			c.Add("full", "a", strconv.Itoa(i))
		}
		c.Add("slow", "a", "")
		require.Equal(t, []Warning{{WarningKey: full, Detail: "0"}, {WarningKey: slow}}, reported())

		time.Sleep(warningInterval)
		require.Equal(t, []Warning{{WarningKey: full, Repeats: 4}}, reported())
		c.Add("full", "a", "")
		c.Add("slow", "a", "again")
		require.Equal(t, []Warning{{WarningKey: slow, Detail: "again"}}, reported(), "it was forgotten")

		cancel()
		require.Equal(t, []Warning{{WarningKey: full, Repeats: 1}}, reported())
	})
}

func TestManyClientsAndLongTextsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, reported := running(t.Context())
		long := strings.Repeat("x", 10*maxText)
		for i := range 5 * maxWarnedClients {
			c.Add("full", strconv.Itoa(i)+long, long)
		}
		list := reported()
		require.Len(t, list, maxWarnedClients+1)
		require.Len(t, list[0].ClientID, maxText)
		require.Len(t, list[0].Detail, maxText)
		time.Sleep(warningInterval)
		require.Equal(t, []Warning{{WarningKey: WarningKey{Reason: "full", Others: true}, Repeats: 4*maxWarnedClients - 1}},
			reported())
	})
}
