package streams

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/migrate"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/operate/wiring"
)

// parts is what Streams consists of. It is the extension that the broker binds.
type parts struct {
	declared map[string]Stream
	counters map[string]*counters // by the names of declared
	places   places
	clients  clients
	stamps   stamps

	// Bind sets these.
	b         *shoal.Broker
	engine    *engine.Broker
	store     *stream.Store
	level8    *migrate.Positions
	consumers *wiring.Consumers
	hold      *inproc.Hold
	delivered func(engine.Message, *inproc.Delivery) shoal.Message
}

// counters count the readers of one stream on this node.
type counters struct {
	readers    atomic.Int64
	read, gaps atomic.Uint64
}

func newParts(declared map[string]Stream, maxReaders int) *parts {
	p := &parts{
		declared: declared, counters: make(map[string]*counters),
		places: places{most: maxReaders, byTenant: make(map[string]map[string][]*place)},
	}
	for name := range declared {
		p.counters[name] = new(counters)
	}
	p.clients = clients{p: p, byClient: make(map[string]map[string]*replay)}
	return p
}

// Bind is called by shoal.New.
func (p *parts) Bind(b *shoal.Broker, e *engine.Broker, set *wiring.Consumers,
	hold func(string) *inproc.Hold, delivered func(engine.Message, *inproc.Delivery) shoal.Message,
) error {
	if p.b != nil {
		return errors.New("streams: another broker has these Streams; call streams.New for each")
	}
	cfg := stream.Config{Streams: make(map[string]stream.Stream), Restoring: p.isRestoring}
	for name, s := range p.declared {
		cfg.Streams[name] = stream.Stream{
			Filters: s.Filters, Limits: stream.Limits{Age: s.MaxAge, Bytes: s.MaxBytes},
		}
	}
	p.b = b
	p.engine = e
	p.store = stream.NewStore(e, cfg)
	p.level8 = migrate.NewPositions(e, b.Table(migrate.PositionsTable).Delete)
	p.consumers = set
	p.hold = hold("a stream")
	p.delivered = delivered
	return nil
}

func (p *parts) isRestoring(ctx context.Context) bool {
	n, err := p.b.Table(inventory.RestoreTable).Len(ctx)
	return n > 0 || err != nil
}

// AwaitSubscribed returns when the streams that ask for a topic get its messages.
func (p *parts) AwaitSubscribed(ctx context.Context, topic string) error {
	return p.store.CreateFor(ctx, topic)
}

// Wiring describes the streams for the status.
func (p *parts) Wiring(memoryOnly string) (settings map[string]string, warnings []string) {
	settings = make(map[string]string)
	var sum, largest int64
	for name, s := range p.declared {
		settings["the stream "+name] = fmt.Sprint(s.Filters, s.MaxAge, s.MaxBytes)
		sum += s.MaxBytes
		largest = max(largest, s.MaxBytes)
	}
	if memoryOnly != "" {
		warnings = append(warnings, "the streams have their messages only in memory: "+memoryOnly)
	}
	if _, limit := p.engine.Backlog().Bytes(); limit > 0 && sum >= limit {
		warnings = append(warnings, fmt.Sprintf("the streams may grow to %d bytes, but publishers "+
			"are refused when the backlog has %d: lower their maximum sizes, or make more space", sum,
			limit))
	}
	if most := p.store.MemoryCap(); most > 0 && most < largest {
		warnings = append(warnings, fmt.Sprintf("the memory limit holds each history of a stream to %d "+
			"bytes, because it cannot go to a store: lower the maximum sizes of the streams, or give the "+
			"broker a store", most))
	}
	if p.places.isFull() {
		warnings = append(warnings, fmt.Sprintf("the streams have their %d readers on a node, and "+
			"refuse more: raise streams.Config.MaxReaders (limits.stream-readers)", p.places.most))
	}
	return settings, warnings
}

// Metrics describes the streams on this node, for package admin.
func (p *parts) Metrics() (list []metrics.Stream) {
	usage := p.store.Usage()
	for _, name := range p.names() {
		c := p.counters[name]
		list = append(list, metrics.Stream{
			Name: name, Bytes: usage[name].Bytes, OldestAge: usage[name].OldestAge,
			Readers: c.readers.Load(), Read: c.read.Load(), Gaps: c.gaps.Load(),
		})
	}
	return list
}

func (p *parts) names() []string { return slices.Sorted(maps.Keys(p.declared)) }

// Services implements [shoal.ServiceHook].
//
//go:noinline
func (s *Streams) Services() []shoal.Service {
	return []shoal.Service{{Name: "shoal.streams", Run: partsOf(s).run}}
}

// checkInterval is how often a node checks that the sessions of the streams exist, and are on
// nodes that have the streams.
const checkInterval = 2 * time.Second

// run does all that the streams need on this node, until ctx ends.
func (p *parts) run(ctx context.Context, _ *shoal.Broker, report func(error)) error {
	p.hold.Begin()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { p.store.Keep(ctx) })
	wg.Go(func() { p.keepCursors(ctx) })
	wg.Go(func() { p.emptyTable(ctx) })
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for {
		err := p.check(ctx)
		if ctx.Err() != nil {
			return nil
		}
		report(err)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// saveInterval is how often a cursor that moves is stored.
const saveInterval = time.Second

// keepCursors stores the cursors of the clients, until ctx ends.
func (p *parts) keepCursors(ctx context.Context) {
	for syncx.Sleep(ctx, saveInterval) {
		p.clients.storeCursors()
	}
}

// emptyTable returns when the table of level 8 has no cursors of clients, or ctx ends. A restore
// by the earlier release may bring a record before its session.
func (p *parts) emptyTable(ctx context.Context) {
	for syncx.Sleep(ctx, saveInterval) {
		if p.engine.Serving() && !p.isRestoring(ctx) && p.level8.MoveToSessions(ctx) {
			return
		}
	}
}

// check creates the sessions of the streams, and then lets the clients in.
func (p *parts) check(ctx context.Context) error {
	if err := p.engine.AwaitServing(ctx); err != nil {
		return err
	}
	disagreement := p.store.Agree(ctx)
	if err := p.store.Create(ctx, ""); err != nil {
		p.hold.Fail(err)
		return fmt.Errorf("a stream cannot be created: %w", err)
	}
	p.hold.Release()
	return errors.Join(disagreement, p.store.Fetch(ctx), p.store.Failure())
}
