package monitor

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
)

func TestStatus(t *testing.T) {
	queue := func(id string, messages int) []QueueFacts {
		return []QueueFacts{{
			ClientID: id, Size: limits.Size{Len: messages}, FullAt: limits.Size{Len: 10},
			RefusesAll: messages >= 10,
		}}
	}
	silent := func(length time.Duration) []SilentMember {
		return []SilentMember{{ClientID: "c", Group: "g", Length: length, Timeout: time.Minute}}
	}
	const kafka = naming.BridgePrefix + "kafka"
	for _, tc := range []struct {
		facts            Facts
		lost             limits.Cause
		warning, problem string
	}{
		{facts: Facts{Own: queue(kafka, 7), Silent: silent(time.Second)}},
		{facts: Facts{Own: queue(kafka, 8)}, warning: "bridge kafka on node a has 8 messages"},
		{facts: Facts{Own: queue(kafka, 10)}, problem: "or raise QueuedBytes of the bridge"},
		{facts: Facts{Own: queue(kafka+"2", 10)}, warning: "the removed bridge kafka2"},
		{facts: Facts{Protected: queue("c", 10)}, problem: "or raise the client's own limits"},
		{facts: Facts{BacklogBytes: 8, BacklogLimit: 10}, warning: "8 of 10 bytes"},
		{facts: Facts{Silent: silent(time.Minute / 2)}, warning: "has no standby"},
		{facts: Facts{Silent: silent(time.Minute)}, problem: "has no standby"},
		{lost: limits.Cause{Limit: limits.CauseMemory}, problem: metrics.MemorySetting},
	} {
		f := tc.facts
		f.Node, f.Accounts, f.Settings = "a", new(limits.Accounts), new(backpressure.SystemSettings)
		f.Accounts.Init()
		f.Settings.SetBridges([]string{"kafka"})
		f.HasStandby = func(string) bool { return false }
		f.Drops = NewDropLog(nil, func(string) (_, _ bool) { return false, true }, nil)
		f.Drops.Add(new(metrics.DroppedEvent), tc.lost, true)
		st := StatusOf(&f)
		requireOnly(t, tc.warning, st.Warnings)
		requireOnly(t, tc.problem, st.Problems)
	}
}

func requireOnly(t *testing.T, part string, lines []string) {
	t.Helper()
	if part == "" {
		require.Empty(t, lines)
		return
	}
	require.Len(t, lines, 1, part)
	require.Contains(t, lines[0], part)
}
