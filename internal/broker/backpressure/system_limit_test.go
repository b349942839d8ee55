package backpressure

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
)

var small = core.Limits{QueuedMessages: 100, QueuedBytes: 1000}

func fill(messages, bytes int) Fill {
	return Fill{
		Size: limits.Size{Len: messages, Bytes: bytes}, Most: limits.Size(small.Most("")),
		QueuedBytes: small.QueuedBytes,
	}
}

func TestFullQueueAdmitsWhenATenthIsFree(t *testing.T) {
	var p ProtectedLimit
	p.Review(&small)
	for i, step := range []struct {
		messages, bytes int
		change          Change
		room            Space
	}{
		{99, 999, Unchanged, HasSpace},
		{100, 100, Filled, OnlyReserve},
		{100, 1000 + limits.MinHeadroom/2, ReserveChanged, NoSpace},
		{90, 100, ReserveChanged, OnlyReserve},
		{89, 900, Unchanged, OnlyReserve},
		{89, 899, Drained, HasSpace},
	} {
		require.Equal(t, step.change, p.Resize(fill(step.messages, step.bytes)), i)
		require.Equal(t, step.room, p.Room(), i)
	}
	p.SetShortOfMemory(true)
	require.Equal(t, Filled, p.Resize(fill(1, 1)))
}

func TestWhichQueuesRefuse(t *testing.T) {
	var s SystemSettings
	s.SetBridges([]string{"kafka", "lossy"})
	s.SetStreams(map[string]int{"events": 500})
	s.SetRefusing(nil, []string{"lossy", "sampler"})
	for _, tc := range []struct {
		id        string
		closedFor time.Duration
		change    Change
		unused    bool
	}{
		{"bridge/kafka@n1", 0, Filled, false},
		{"bridge/lossy", 0, Unchanged, false},
		{"bridge/removed", 0, Unchanged, true},
		{"dead-letters/kafka", 0, Unchanged, false},
		{"stream/events", 0, Filled, false},
		{"stream/removed", 0, Unchanged, true},
		{"orders", 2 * forgottenAfter, Filled, false},
		{"sampler", 0, Unchanged, false},
		{"sampler", 2 * forgottenAfter, Unchanged, true},
	} {
		q := NewSystemLimit(naming.SystemPrefix+tc.id, &s, limits.Parts{})
		q.Review(&small, false, tc.closedFor)
		require.Equal(t, tc.change, q.Resize(fill(1, 1000)), tc.id)
		require.Equal(t, tc.unused, q.IsUnused(), tc.id)
	}
}

func TestRecountFollowsTheQueue(t *testing.T) {
	var s SystemSettings
	s.SawTenant()
	q := NewSystemLimit(naming.SystemPrefix+"orders", &s, limits.Parts{})
	require.True(t, q.NeedsRecount(limits.Size{Len: 2, Bytes: 30}))
	q.BeginRecount(2)
	require.True(t, q.Recount(1, "", 10))
	q.Count(2, "", limits.Size{Len: -1, Bytes: -20})
	q.Count(3, "", limits.Size{Len: 1, Bytes: 40})
	require.True(t, q.Recount(2, "", 20), "the page still has it")
	require.False(t, q.Recount(3, "", 40))
	require.True(t, q.EndRecount(true))
	require.False(t, q.NeedsRecount(limits.Size{Len: 2, Bytes: 50}))
}
