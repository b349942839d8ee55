package tenants

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
)

const (
	storeInterval = 30 * time.Second
	storeTimeout  = 5 * time.Second
)

// meter adds the traffic on this node to the records that the node has in the table. No other node
// writes these, so a record with a new version has the last write, even if that seemed to fail.
type meter struct {
	m       *Manager
	table   *shoal.Table
	node    string
	storing chan struct{} // has an element while store runs

	mu       sync.Mutex
	unstored map[string]unstored // by tenant
}

// unstored is the traffic of a tenant that its record may not have yet.
type unstored struct {
	waiting limits.TenantTraffic // has not been written
	write   write
}

// write is one whose result is not known yet. It is repeated as it is until it has succeeded.
type write struct {
	traffic limits.TenantTraffic // zero if there is no such write
	version uint64               // of the record to which it adds
}

func (e *meter) init(table *shoal.Table, m *Manager) {
	e.m = m
	e.table = table
	_, e.node = m.broker.Members()
	e.storing = make(chan struct{}, 1)
	e.unstored = make(map[string]unstored)
}

func (e *meter) run(ctx context.Context) {
	for syncx.Sleep(ctx, storeInterval) {
		e.store(ctx)
	}
}

// collect takes the new traffic of a tenant from the limiter. That of a deleted one is dropped.
func (e *meter) collect(tenant string) unstored {
	fresh := limiterOf(e.m).TakeTraffic(tenant)
	r, _ := e.m.recordOf(tenant)
	e.mu.Lock()
	defer e.mu.Unlock()
	u := e.unstored[tenant]
	u.waiting = u.waiting.Plus(fresh)
	if r.State.isGone() || u == (unstored{}) || shoal.CheckTenant(tenant) != nil {
		delete(e.unstored, tenant)
		return unstored{}
	}
	e.unstored[tenant] = u
	return u
}

func (e *meter) names() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Collect(maps.Keys(e.unstored))
}

// read returns all traffic of a tenant on this node.
func (e *meter) read(ctx context.Context, tenant string) (limits.TenantTraffic, error) {
	key := trafficKey(tenant, e.node)
	for {
		before, err := e.table.Get(ctx, key)
		if err != nil {
			return limits.TenantTraffic{}, err
		}
		u := e.collect(tenant)
		after, err := e.table.Get(ctx, key)
		if err != nil {
			return limits.TenantTraffic{}, err
		}
		if before.Version != after.Version {
			continue // u may be from before or after that write
		}
		sum := decodeTraffic(after.Value).Plus(u.waiting)
		if after.Version == u.write.version {
			sum = sum.Plus(u.write.traffic)
		}
		return sum, nil
	}
}

// store writes the traffic of all tenants. What cannot be written waits for the next call.
func (e *meter) store(ctx context.Context) {
	for _, tenant := range limiterOf(e.m).Names() {
		e.collect(tenant)
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	select {
	case e.storing <- struct{}{}:
		defer func() { <-e.storing }()
	case <-ctx.Done():
		return
	}
	for tenants := range slices.Chunk(e.names(), pageLen) {
		if err := e.storeBatch(ctx, tenants); err != nil {
			e.m.cfg.Logger.Warn("the traffic of tenants is not stored yet", "error", err)
			return
		}
	}
}

func (e *meter) storeBatch(ctx context.Context, tenants []string) error {
	var records []shoal.Record
	for _, tenant := range tenants {
		r, err := e.table.Get(ctx, trafficKey(tenant, e.node))
		if err != nil {
			return err
		}
		e.collect(tenant)
		if added := e.beginWrite(tenant, r.Version); added != (limits.TenantTraffic{}) {
			r.Value = encodeTraffic(decodeTraffic(r.Value).Plus(added))
			records = append(records, r)
		}
	}
	if _, err := e.table.Put(ctx, records...); err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, tenant := range tenants {
		if u := e.unstored[tenant]; u.waiting == (limits.TenantTraffic{}) {
			delete(e.unstored, tenant)
		} else {
			e.unstored[tenant] = unstored{waiting: u.waiting}
		}
	}
	return nil
}

// beginWrite returns what is to be added to the record of a tenant, which has a version.
func (e *meter) beginWrite(tenant string, version uint64) limits.TenantTraffic {
	e.mu.Lock()
	defer e.mu.Unlock()
	u, known := e.unstored[tenant]
	isRepeated := u.write.traffic != (limits.TenantTraffic{}) && u.write.version == version
	if known && !isRepeated {
		u = unstored{write: write{u.waiting, version}}
		e.unstored[tenant] = u
	}
	return u.write.traffic
}
