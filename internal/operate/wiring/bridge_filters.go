package wiring

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// ownFilters has the filters that a bridge has asked for, for the status.
type ownFilters struct {
	mu      sync.Mutex
	isKnown bool
	list    []string        // as the bridge has given them
	changed map[string]bool // takes the place of list at the first change
	further []string        // those of the further queues
}

func (f *ownFilters) setFurther(filters []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.further = filters
}

func (f *ownFilters) set(filters []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isKnown = true
	f.list = slices.Clone(filters)
	f.changed = nil
}

func (f *ownFilters) change(add, remove []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.changed == nil {
		f.changed = make(map[string]bool)
		for _, filter := range f.list {
			f.changed[filter] = true
		}
		f.list = nil
	}
	for _, filter := range add {
		f.changed[filter] = true
	}
	for _, filter := range remove {
		delete(f.changed, filter)
	}
}

// all returns false until the bridge has started to subscribe.
func (f *ownFilters) all() (filters []string, isKnown bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.changed != nil {
		return append(slices.Sorted(maps.Keys(f.changed)), f.further...), true
	}
	return append(slices.Clip(f.list), f.further...), f.isKnown
}

// SetFilters replaces the filters of the open subscription. An error closes that.
func (h *BridgeHost) SetFilters(ctx context.Context, filters []string) error {
	return h.withSubscription(func(sub *inproc.Subscription) error {
		h.filters.set(filters)
		if err := inventory.CheckOwnFilters(filters, h.set.app.cfg.HasStreams); err != nil {
			return err
		}
		return sub.SetFilters(ctx, h.asked.Load().filters(h.name, filters))
	})
}

// ChangeFilters implements inventory.Source.
func (bs *Bridges) ChangeFilters(ctx context.Context, bridge string, add, remove []string) error {
	h := bs.find(bridge)
	if h == nil {
		return errs.ErrClosed
	}
	return h.withSubscription(func(sub *inproc.Subscription) error {
		h.filters.change(add, remove)
		if err := inventory.CheckOwnFilters(add, bs.app.cfg.HasStreams); err != nil {
			return err
		}
		asked := BridgeSubscription{Spread: h.asked.Load().Spread} // the inbox stays as it is
		return sub.ChangeFilters(ctx, asked.filters(bridge, add), asked.filters(bridge, remove))
	})
}

// withSubscription calls change for the open subscription, and closes that after an error.
func (h *BridgeHost) withSubscription(change func(*inproc.Subscription) error) error {
	h.mu.Lock()
	sub := h.sub
	h.mu.Unlock()
	if sub == nil {
		return errs.ErrClosed
	}
	err := change(sub)
	if err != nil {
		_ = sub.Close() // cannot fail
	}
	return err
}
