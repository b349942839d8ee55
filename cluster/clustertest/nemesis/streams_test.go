//go:build integration

package nemesis_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/nemesis"
	"github.com/shoalmq/shoal/cluster/history"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

func init() { stream.SegmentLen.Store(300) }

// withStreams has streams beside the usual clients, in the topologies that keep their data.
func withStreams(t *testing.T, seed uint64) {
	t.Helper()
	h := topologies[[]string{"disk", "shared-disk", "witness", "shards", "two", "five", "one"}[seed%7]]
	h.streams = true
	kinds := slices.DeleteFunc(h.chosen(), func(k nemesis.Kind) bool { return k == nemesis.StoreEmpty })
	chaos(t, h, seed, 10*time.Second, history.Options{}, kinds...)
}

// The stream whole keeps all messages, and full only the last few.
const whole, full = "whole", "full"

// archive publishes on each node, follows both streams there, and has a persistent client that
// reads one of them and moves from node to node. It checks these:
//
//   - All readers get the same message at a position, and the positions in order.
//   - A reader passes over no message, unless it is told.
//   - At the end, each acknowledged message is in the stream whole, and the client has got it.
//   - The index finds the same messages as a search through all.
//   - A new cluster that restores a backup has the same messages at the same positions.
type archive struct {
	t    *testing.T
	seed uint64

	mu        sync.Mutex
	starts    uint64 // of nodes
	isOver    bool   // nothing more is published
	published int
	acked     []string
	at        map[string]map[uint64]string // the payloads by stream and position
	steps     map[string][][2]uint64       // by stream, the positions that a reader has got in a row
	ofClient  map[string]bool
	running   map[*streams.Streams]*shoal.Broker
	isUsable  func(*shoal.Broker) bool // nil before the run begins
}

func newArchive(t *testing.T, seed uint64) *archive {
	return &archive{
		t: t, seed: seed, at: map[string]map[uint64]string{whole: {}, full: {}},
		steps: make(map[string][][2]uint64), ofClient: make(map[string]bool),
		running: make(map[*streams.Streams]*shoal.Broker),
	}
}

func (a *archive) locked(fn func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	fn()
}

func (a *archive) newStreams() *streams.Streams {
	s, err := streams.New(streams.Config{Streams: []streams.Stream{
		{Name: whole, Filters: []string{"log/#"}},
		{Name: full, Filters: []string{"log/#"}, MaxBytes: 8 << 10},
	}})
	require.NoError(a.t, err)
	return s
}

// application returns the hook and the work of a node that starts.
func (a *archive) application() (shoal.Option, func(context.Context, *shoal.Broker) error) {
	s := a.newStreams()
	return shoal.WithHook(s), func(ctx context.Context, b *shoal.Broker) error {
		for a.await(ctx, b, true) {
			a.work(ctx, s, b)
		}
		return nil
	}
}

// useOnly names the brokers on which the archive works. What a second cluster on the store
// acknowledges is lost (gap two-clusters-on-a-store), so it leaves those out, as the clients do.
func (a *archive) useOnly(isUsable func(*shoal.Broker) bool) {
	a.locked(func() { a.isUsable = isUsable })
}

// await waits until a broker is usable, or is not. It returns false if ctx has ended.
func (a *archive) await(ctx context.Context, b *shoal.Broker, usable bool) bool {
	for syncx.Sleep(ctx, 100*time.Millisecond) {
		var isUsable func(*shoal.Broker) bool
		a.locked(func() { isUsable = a.isUsable })
		if isUsable != nil && isUsable(b) == usable {
			return true
		}
	}
	return false
}

// work publishes and reads for as long as a broker is usable.
func (a *archive) work(ctx context.Context, s *streams.Streams, b *shoal.Broker) {
	ctx, cancel := context.WithCancel(ctx)
	var start uint64
	a.locked(func() {
		a.starts++
		start = a.starts
		a.running[s] = b
	})
	var wg sync.WaitGroup
	wg.Go(func() { a.publish(ctx, b, rand.New(rand.NewPCG(a.seed, start))) })
	wg.Go(func() { a.visit(ctx, b, rand.New(rand.NewPCG(start, a.seed))) })
	wg.Go(func() { a.follow(ctx, s, whole) })
	wg.Go(func() { a.follow(ctx, s, full) })
	a.await(ctx, b, false)
	cancel()
	a.locked(func() { delete(a.running, s) })
	wg.Wait()
}

func (a *archive) publish(ctx context.Context, b *shoal.Broker, random *rand.Rand) {
	for isOver := false; syncx.Sleep(ctx, time.Duration(random.IntN(200))*time.Millisecond); {
		var n int
		a.locked(func() {
			a.published++
			n = a.published
			isOver = a.isOver
		})
		if isOver {
			return
		}
		m := shoal.Message{
			TopicName: fmt.Sprint("log/", n%40), Payload: fmt.Append(nil, n), QoS: packets.QoS(n % 3),
		}
		if b.Publish(ctx, m) == nil && m.QoS > 0 {
			a.locked(func() { a.acked = append(a.acked, string(m.Payload)) })
		}
	}
}

// note records that a reader has got a message. before is the position of its last one, or 0.
func (a *archive) note(name string, before, position uint64, payload []byte) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if other, ok := a.at[name][position]; ok && other != string(payload) {
		a.t.Errorf("position %d of the stream %s has had the messages %s and %s", position, name,
			other, payload)
	}
	a.at[name][position] = string(payload)
	if before != 0 {
		a.steps[name] = append(a.steps[name], [2]uint64{before, position})
	}
}

func (a *archive) follow(ctx context.Context, s *streams.Streams, name string) {
	var before uint64
	for m, err := range s.Read(ctx, name, streams.Query{Follow: true}) {
		switch {
		case errors.Is(err, streams.ErrGone) && name == full:
			before = 0
		case errors.Is(err, shoal.ErrClosed), ctx.Err() != nil:
			return
		case err != nil:
			a.t.Errorf("a reader of the stream %s has got the error %v", name, err)
			return
		default:
			a.note(name, before, m.Position, m.Payload)
			before = m.Position
		}
	}
}

// visit brings the client to this node now and then, where it stays until another node takes it.
func (a *archive) visit(ctx context.Context, b *shoal.Broker, random *rand.Rand) {
	for syncx.Sleep(ctx, time.Duration(random.IntN(6000))*time.Millisecond) {
		conn, err := b.Dial(ctx)
		if err != nil {
			continue
		}
		stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
		done := make(chan struct{})
		go func() {
			defer close(done)
			a.readAsClient(mqtttest.New(patient{a.t}, conn, packets.V5))
		}()
		<-done
		stop()
		_ = conn.Close()
	}
}

func (a *archive) readAsClient(c *mqtttest.Client) {
	connect := &packets.Connect{ProtocolVersion: packets.V5, ClientID: "archivist"}
	connect.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	c.Connect(connect)
	defer func() { // it acknowledges messages while it waits for a SUBACK, which may never come
		for _, p := range c.Stashed() {
			a.noteOfClient(p)
		}
	}()
	c.Subscribe(1, "$stream/"+whole+"/log/#")
	for {
		a.noteOfClient(c.NextPublish())
	}
}

func (a *archive) noteOfClient(p *packets.Publish) {
	if len(p.Properties.UserProperties) == 0 {
		a.t.Errorf("the client has got %s on %s", p.Payload, p.TopicName)
		return
	}
	position, _ := strconv.ParseUint(p.Properties.UserProperties[0].Value, 10, 64)
	a.note(whole, 0, position, p.Payload)
	a.locked(func() { a.ofClient[string(p.Payload)] = true })
}

// patient lets a failure of a client end only its goroutine.
type patient struct{ testing.TB }

func (patient) Cleanup(func())        {}
func (patient) Fatalf(string, ...any) { runtime.Goexit() }

// check is called when the cluster is well again.
func (a *archive) check() {
	t := a.t
	a.locked(func() { a.isOver = true })
	time.Sleep(30 * time.Second)
	var nodes []*streams.Streams
	a.locked(func() { nodes = slices.Collect(maps.Keys(a.running)) })
	kept := make(map[string]bool)
	for _, s := range nodes {
		for name := range a.at {
			var before uint64
			for _, m := range a.read(s, name, streams.Query{}) {
				a.note(name, before, m.Position, m.Payload)
				before = m.Position
				kept[string(m.Payload)] = true
			}
		}
		all := slices.DeleteFunc(a.read(s, whole, streams.Query{}),
			func(m streams.Message) bool { return m.TopicName != "log/7" })
		found := a.read(s, whole, streams.Query{Filter: "log/7", Last: 1000})
		require.Len(t, found, len(all), "the index has other messages")
		info, err := s.Describe(t.Context(), full, "")
		require.NoError(t, err)
		require.LessOrEqual(t, info.Bytes, info.MaxBytes)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for name, steps := range a.steps {
		known := slices.Sorted(maps.Keys(a.at[name]))
		for _, step := range steps {
			at, _ := slices.BinarySearch(known, step[0])
			require.True(t, at+1 < len(known) && known[at+1] == step[1],
				"a reader of the stream %s has got position %d after %d", name, step[1], step[0])
		}
	}
	require.NotEmpty(t, a.acked)
	for _, payload := range a.acked {
		require.True(t, kept[payload], "the acknowledged message %s is not in the stream", payload)
		require.True(t, a.ofClient[payload], "the client has not got the message %s", payload)
	}
	t.Logf("%d messages for the streams were acknowledged", len(a.acked))
}

// checkRestore restores a backup of the cluster into a new one.
func (a *archive) checkRestore() {
	t := a.t
	var old *streams.Streams
	var from *shoal.Broker
	a.locked(func() {
		for s, b := range a.running {
			old, from = s, b
		}
	})
	var file bytes.Buffer
	_, err := from.Backup(t.Context(), &file, shoal.BackupOptions{})
	require.NoError(t, err)
	nodes := make([]*streams.Streams, 3)
	fresh := clustertest.New(t, len(nodes), clustertest.WithBroker(func(i int) []shoal.Option {
		nodes[i] = a.newStreams()
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithHook(nodes[i])}
	}))
	_, err = fresh.Node(0).Broker().Restore(t.Context(), &file, shoal.BackupOptions{})
	require.NoError(t, err)
	next := shoal.Message{TopicName: "log/7", Payload: []byte("next"), QoS: 1}
	require.NoError(t, fresh.Node(1).Broker().Publish(t.Context(), next))
	for _, q := range []streams.Query{{}, {Filter: "log/7", Last: 1000}} {
		want := a.read(old, whole, q)
		got := a.read(nodes[2], whole, q)
		require.Len(t, got, len(want)+1)
		for i, m := range want {
			require.Equal(t, m.Position, got[i].Position)
			require.Equal(t, m.Payload, got[i].Payload)
		}
		require.Equal(t, next.Payload, got[len(want)].Payload)
	}
}

func (a *archive) read(s *streams.Streams, name string, q streams.Query) (list []streams.Message) {
	for m, err := range s.Read(a.t.Context(), name, q) {
		require.NoError(a.t, err)
		list = append(list, m)
	}
	return list
}
