package durability_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// Helpers for tests that break an operation at every step. The way from one node to another takes
// one hop or several, and so do the way to the store and the way back. All else takes no virtual
// time. So a fault between every two hops comes between every two steps that others can see.

const (
	hop = 10 * time.Millisecond
	// mostSteps is more than any operation here needs.
	mostSteps = 60
)

// atEveryStep calls run in a new bubble for the steps 0, 1, 2 and so on, until run reports that the
// operation had ended before the fault, or fails. The quick tests try every third step.
func atEveryStep(t *testing.T, run func(t *testing.T, step int) (ended bool)) {
	t.Helper()
	all := true // -run may leave steps out
	for step := range mostSteps {
		if !longtest.Enabled(t) && step%3 != 2 {
			continue
		}
		ran, ended := false, false
		passed := t.Run(fmt.Sprint("step ", step), func(t *testing.T) {
			ran = true
			synctest.Test(t, func(t *testing.T) { ended = run(t, step) })
		})
		if !passed {
			return
		}
		if ended {
			require.Greater(t, step, 1, "the operation had no steps to break")
			return
		}
		all = all && ran
	}
	require.False(t, all, "the operation does not end")
}

// awaitStep waits until an operation that has just started is in the middle of a step.
func awaitStep(step int) { time.Sleep(time.Duration(step)*hop + hop/2) }

// way is the way of a broker to its store.
type way struct{ broken atomic.Bool }

var errWayBroken = errors.New("connection reset")

// travel carries out a write. If the way breaks on the way back, the write has happened although
// its caller gets an error.
func (w *way) travel(write func() error) error {
	time.Sleep(hop)
	if w.broken.Load() {
		return errWayBroken
	}
	err := write()
	time.Sleep(hop)
	if w.broken.Load() {
		return errWayBroken
	}
	return err
}

// farStore is the shared store for one node, whose writes have to travel.
type farStore struct {
	shoal.FencedStorage
	shoal.RunTeller
	way
}

func (s *farStore) Commit(ctx context.Context, ops []shoal.Op) error {
	return s.travel(func() error { return s.FencedStorage.Commit(ctx, ops) })
}

func (s *farStore) CommitFenced(ctx context.Context, ops []shoal.Op, fences map[string]shoal.Fence,
) (stale []string, err error) {
	err = s.travel(func() (err error) {
		stale, err = s.FencedStorage.CommitFenced(ctx, ops, fences)
		return err
	})
	return stale, err
}

// withFarStore starts three nodes that share a store, and returns it for each of them.
func withFarStore(t *testing.T) (*clustertest.Cluster, []*farStore) {
	t.Helper()
	shared := clustertest.NewSharedStorage()
	stores := make([]*farStore, 3)
	return clustertest.New(t, 3, clustertest.WithBroker(func(i int) []shoal.Option {
		s := shared.Storage(fmt.Sprint(i))
		stores[i] = &farStore{FencedStorage: s, RunTeller: s.(shoal.RunTeller)}
		return []shoal.Option{
			shoal.WithAnonymous(), shoal.WithStorage(stores[i]),
			shoal.WithSharedStrategy(shoal.SharedLocalFirst),
		}
	})), stores
}

// dialer opens a connection to a broker.
type dialer func(ctx context.Context) (net.Conn, error)

// firstOf connects to the first of the nodes that runs.
func firstOf(c *clustertest.Cluster, nodes ...int) dialer {
	return func(ctx context.Context) (net.Conn, error) {
		for _, i := range nodes {
			if c.Node(i).Broker() != nil {
				return c.DialContext(ctx, i)
			}
		}
		return nil, net.ErrClosed
	}
}

// device is a client with a persistent session that behaves like a real one: it answers at once,
// connects again when its connection ends, and then repeats what has had no answer [MQTT-4.4.0-1].
type device struct {
	version packets.Version

	mu       sync.Mutex
	conn     net.Conn
	got      map[string]int  // how often the application got each payload
	held     map[uint16]bool // QoS 2 messages that wait for their PUBREL
	open     packets.Packet  // the PUBLISH or PUBREL that waits for an answer
	connects int
	forgot   bool // a later CONNACK had no session
}

// startDevice starts a device, which runs until the test ends.
func startDevice(t *testing.T, id string, v packets.Version, dial dialer) *device {
	d := &device{version: v, got: make(map[string]int), held: make(map[uint16]bool)}
	connect := &packets.Connect{ProtocolVersion: v, ClientID: id}
	if v == packets.V5 {
		connect.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	}
	ctx := t.Context()
	done := make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			if conn, err := dial(ctx); err == nil {
				d.serve(ctx, conn, connect)
			}
		}
	}()
	return d
}

func (d *device) serve(ctx context.Context, conn net.Conn, connect *packets.Connect) {
	hangUp := func() { _ = conn.Close() }
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	d.mu.Lock()
	d.conn = conn
	d.write(connect)
	d.mu.Unlock()
	for {
		p, err := packets.Read(conn, d.version, 1<<20)
		if err != nil || !d.handle(p) {
			return
		}
	}
}

// write ignores errors, since the reader notices them too. The caller holds d.mu.
func (d *device) write(p packets.Packet) {
	b, _ := packets.Append(nil, p, d.version)
	_, _ = d.conn.Write(b)
}

// handle answers a packet, and reports whether the connection goes on.
func (d *device) handle(p packets.Packet) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch p := p.(type) {
	case *packets.ConnAck:
		if p.ReasonCode != packets.Success {
			return false
		}
		d.forgot = d.forgot || (d.connects > 0 && !p.SessionPresent)
		d.connects++
		if m, ok := d.open.(*packets.Publish); ok {
			m.Dup = true
		}
		if d.open != nil {
			d.write(d.open)
		}
	case *packets.Publish:
		d.receive(p)
	case *packets.PubRel:
		delete(d.held, p.PacketID)
		d.write(&packets.PubComp{PacketID: p.PacketID})
	case *packets.PubRec:
		d.open = &packets.PubRel{PacketID: p.PacketID}
		d.write(d.open)
	case *packets.PubComp:
		d.open = nil
	}
	return true
}

// receive recognises a repetition by its packet identifier alone [MQTT-4.3.3-10].
func (d *device) receive(p *packets.Publish) {
	if p.QoS == 1 {
		d.got[string(p.Payload)]++
		d.write(&packets.PubAck{PacketID: p.PacketID})
		return
	}
	if !d.held[p.PacketID] {
		d.got[string(p.Payload)]++
	}
	d.held[p.PacketID] = true
	d.write(&packets.PubRec{PacketID: p.PacketID})
}

// send sends a packet. A PUBLISH is repeated as necessary, and needs QoS 2 and MQTT 3.1.1.
func (d *device) send(p packets.Packet) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, ok := p.(*packets.Publish); ok {
		d.open = p
	}
	d.write(p)
}

// subscribe subscribes with QoS 2, and waits until all nodes know of it.
func (d *device) subscribe(filter string) {
	time.Sleep(time.Second / 2) // for the CONNACK
	d.send(&packets.Subscribe{
		PacketID: 1, Subscriptions: []packets.Subscription{{TopicFilter: filter, QoS: 2}},
	})
	time.Sleep(time.Second / 2)
}

// state returns how often the device got each payload, and whether it is idle: it has always found
// its session, and all its exchanges are complete.
func (d *device) state() (got map[string]int, idle bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.got), d.connects > 0 && !d.forgot && d.open == nil && len(d.held) == 0
}
