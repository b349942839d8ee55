// Package shards divides a clustertest.SharedStorage into shards that fail separately, like a Redis
// Cluster. The data stays in one place; only the way to it has faults.
package shards

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"sync"
	"testing"
)

// Slots is the number of slots.
const Slots = 64

// State is that of a shard.
type State int

// The states of a shard.
const (
	Works State = iota
	Fails       // calls return an error
	Hangs       // calls wait until the state changes
	Full        // it works, and says that it is full
)

// Layout says which shard has which slot, and how the shards are.
type Layout struct {
	mu      sync.Mutex
	owners  [Slots]int
	open    [Slots]bool
	states  []State
	runs    []int         // how often a replica has taken over
	changed chan struct{} // closed, and replaced, with each change
}

var layouts sync.Map // by store

// Split gives a store shards until the test ends. It must be called before the nodes start.
func Split(t testing.TB, store any, shards int) *Layout {
	t.Helper()
	l := &Layout{
		states: make([]State, shards), runs: make([]int, shards), changed: make(chan struct{}),
	}
	for slot := range l.owners {
		l.owners[slot] = slot % shards
	}
	layouts.Store(store, l)
	t.Cleanup(func() { layouts.Delete(store) })
	return l
}

// Of returns the Layout of a store, or nil if it has no shards. The methods of
// shoal.ShardedStorage, and Reach, accept nil.
func Of(store any) *Layout {
	found, _ := layouts.Load(store)
	l, _ := found.(*Layout)
	return l
}

// SlotOf returns the slot of a Space.
func SlotOf(space string) int { return int(crc32.ChecksumIEEE([]byte(space)) % Slots) }

// Count returns the number of shards.
func (l *Layout) Count() int { return len(l.states) }

// Owner returns the shard that has a Space.
func (l *Layout) Owner(space string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.owners[SlotOf(space)]
}

func (l *Layout) change(do func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	do()
	close(l.changed)
	l.changed = make(chan struct{})
}

// Set sets the state of a shard.
func (l *Layout) Set(shard int, s State) { l.change(func() { l.states[shard] = s }) }

// TakeOver makes a shard work again under another name.
func (l *Layout) TakeOver(shard int) {
	l.change(func() {
		l.states[shard] = Works
		l.runs[shard]++
	})
}

// Open makes the calls for a slot fail until it is moved.
func (l *Layout) Open(slot int) { l.change(func() { l.open[slot] = true }) }

// Move gives a slot to a shard.
func (l *Layout) Move(slot, to int) {
	l.change(func() {
		l.owners[slot] = to
		l.open[slot] = false
	})
}

// Reach returns nil when the shards of some Spaces work, and an error if one fails.
func (l *Layout) Reach(ctx context.Context, spaces ...string) error {
	for l != nil && len(spaces) > 0 {
		l.mu.Lock()
		slot := SlotOf(spaces[0])
		state := l.states[l.owners[slot]]
		open := l.open[slot]
		changed := l.changed
		l.mu.Unlock()
		switch {
		case open || state == Fails:
			return fmt.Errorf("slot %d cannot be reached", slot)
		case state != Hangs:
			spaces = spaces[1:]
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (l *Layout) name(shard int) string { return fmt.Sprintf("shard-%d.%d", shard, l.runs[shard]) }

// Shards implements shoal.ShardedStorage.
func (l *Layout) Shards() (names []string) {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for shard := range l.states {
		if slices.Contains(l.owners[:], shard) {
			names = append(names, l.name(shard))
		}
	}
	return names
}

// ShardOf implements shoal.ShardedStorage.
func (l *Layout) ShardOf(space string) string {
	if l == nil {
		return ""
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	slot := SlotOf(space)
	if l.open[slot] {
		return fmt.Sprint("slot ", slot)
	}
	return l.name(l.owners[slot])
}

// ShardFull implements shoal.ShardedStorage.
func (l *Layout) ShardFull(_ context.Context, name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for shard, state := range l.states {
		if l.name(shard) == name {
			return state == Full
		}
	}
	return false
}

// ShardRun implements shoal.ShardedStorage.
func (l *Layout) ShardRun(_ context.Context, name string) (string, error) { return name, nil }
