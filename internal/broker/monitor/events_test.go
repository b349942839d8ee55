package monitor

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestQueueKeepsTheOrderAndCountsWhatItLoses(t *testing.T) {
	var lost atomic.Uint64
	q, next := NewEventQueue(&lost), 0
	for i := range maxEvents + 2 {
		q.Add(func() {
			if i == next {
				next++
			}
		})
	}
	life, end := context.WithCancel(t.Context())
	end()
	q.Run(life)
	require.Equal(t, maxEvents, next)
	require.EqualValues(t, 2, lost.Load())
}

func TestAnEndIsToldOnce(t *testing.T) {
	var all Endings
	told := 0
	tell := all.Add("a", func() { told++ })
	all.TellOf("b")
	require.Zero(t, told)
	all.TellOf("a")
	require.Equal(t, 1, told)
	tell()
	require.Equal(t, 1, told)
}

type members []string

func (members) Name() string        { return "a" }
func (m members) IsUp() bool        { return slices.Contains(m, "a") }
func (m members) Members() []string { return m }
func (members) Nano() int64         { return 1 }

func TestANodeReportsOnlyWhatItSeesAsAMember(t *testing.T) {
	var m MemberEvents
	for _, step := range []struct {
		changed string
		now     members
		want    string
	}{
		{"b", members{"b"}, ""},
		{"a", members{"a", "b"}, "a:true b:true "},
		{"b", members{"a", "b"}, "b:false b:true "},
		{"a", members{"b"}, "a:false "},
		{"a", members{"a", "c"}, "b:false a:true c:true "},
	} {
		got := ""
		m.Changed(step.changed, step.now, func(name string, up bool) {
			got += fmt.Sprintf("%s:%t ", name, up)
		})
		require.Equal(t, step.want, got)
	}
	require.NotZero(t, m.DownSince("b"))
}
