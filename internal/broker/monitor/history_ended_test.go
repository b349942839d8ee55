package monitor

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHistoriesHaveALimitAndKeepDrops(t *testing.T) {
	var s Histories
	for range 2 {
		s.Add("lost", &History{Drops: []DropCount{{Reason: "queue_full", Count: 25}}})
	}
	long := strings.Repeat("x", 10_000)
	for i := range 5000 {
		s.Add(long+strconv.Itoa(i), &History{End: &End{}})
	}
	require.Less(t, len(s.byID)*len(long), maxHistoryBytes+2*len(long))
	_, first := s.Get(long + "0")
	_, last := s.Get(long + "4999")
	require.Equal(t, []bool{false, true}, []bool{first, last})
	h, _ := s.Get("lost")
	require.EqualValues(t, 50, TotalDrops(h.Drops))
}
