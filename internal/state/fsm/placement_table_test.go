package fsm

import (
	"maps"
	"reflect"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/alone"
)

// This fails for a new field of Placement until it has a sample, and the table stores it.
func TestPlacementTableLosesNoField(t *testing.T) {
	samples := map[string]Placement{
		"Node": {Node: "a"}, "Owner": {Owner: "a"}, "Creator": {Creator: Creator{Name: "user"}},
		"Epoch": {Epoch: 1}, "Will": {Will: []byte{}}, "Successor": {Successor: "a"},
		"MovedEpoch": {MovedEpoch: 1}, "Due": {Due: []DueWill{{}}}, "FailoverIndex": {FailoverIndex: 1},
		"EarlierFailovers": {EarlierFailovers: []uint64{1}},
		"one node":         {Node: "a", Owner: "a"}, "two nodes": {Node: "a", Owner: "b"},
	}
	for field := range reflect.TypeFor[Placement]().Fields() {
		require.Contains(t, samples, field.Name)
	}
	table := newPlacementTable()
	for _, before := range samples {
		for name, p := range samples {
			table.set("client", &before)
			table.view = viewOf(table.plain)
			table.view.clone = (*plainPlacement).clone
			full := maps.Clone(table.full)
			table.set("client", &p)
			require.Equal(t, &p, table.get("client"), name)
			table.view.copy(new(sync.RWMutex))
			clone := placementTable{full: full, plain: maps.Collect(table.view.all)}
			require.Equal(t, &before, clone.get("client"))
			require.Equal(t, []string{"client"}, table.ids())
		}
		table.delete("client")
		require.Nil(t, table.get("client"))
	}
}

// Each change of a session reads its Placement.
func TestReadingAPlacementAllocatesNothing(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	if testing.CoverMode() != "" {
		t.Skip("the counters prevent inlining")
	}
	s := New(nil)
	s.placements.set("client", &Placement{Node: "a", Owner: "a"})
	require.Zero(t, alone.AllocsPerRun(t, 10, func() {
		if s.placements.get("client").Owner != s.Placement("client").Node {
			t.Error("they differ")
		}
	}))
}
