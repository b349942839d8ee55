package behaviour_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// repeater is a publisher that reconnects now and then, and after a refusal. It then sends again
// what was refused or not answered.
type repeater struct {
	id         string
	version    packets.Version
	persistent bool
	pause      time.Duration // between bursts
	qos        func() packets.QoS

	mu   sync.Mutex
	next uint32
	open map[uint32]*exchange // by the number of the message
}

type exchange struct {
	publish  packets.Publish
	released bool
}

func (r *repeater) run(ctx context.Context, b *shoal.Broker) {
	r.open = make(map[uint32]*exchange)
	for ctx.Err() == nil {
		r.connection(ctx, b)
		time.Sleep(100 * time.Millisecond)
	}
}

func (r *repeater) connection(ctx context.Context, b *shoal.Broker) {
	conn, err := b.Dial(ctx)
	if err != nil {
		return
	}
	var reader sync.WaitGroup
	defer reader.Wait()
	defer conn.Close()
	send := func(p packets.Packet) { writePacket(conn, r.version, p) }
	connect := &packets.Connect{ProtocolVersion: r.version, ClientID: r.id, CleanStart: !r.persistent}
	if r.persistent && r.version == packets.V5 {
		connect.Properties.SessionExpiryInterval = packets.Some[uint32](3600)
	}
	send(connect)
	ack, err := packets.Read(conn, r.version, 1<<20)
	if err != nil || ack.(*packets.ConnAck).ReasonCode.IsError() {
		return
	}
	ctx, closed := context.WithTimeout(ctx, time.Second+rand.N(10*time.Second))
	defer closed()
	again := r.unanswered()
	reader.Go(func() {
		defer closed()
		for {
			p, err := packets.Read(conn, r.version, 1<<20)
			if err != nil {
				return
			}
			answer, refused := r.answered(p)
			if refused {
				return
			}
			if answer != nil {
				reader.Go(func() { send(answer) })
			}
		}
	})
	for _, p := range again {
		send(p)
	}
	for ; ctx.Err() == nil; time.Sleep(r.pause) {
		for range rand.N(4) {
			if p := r.newMessage(); p != nil {
				send(p)
			}
		}
	}
}

func (r *repeater) unanswered() (list []packets.Packet) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range slices.Sorted(maps.Keys(r.open)) {
		if x := r.open[n]; x.released {
			list = append(list, &packets.PubRel{PacketID: x.publish.PacketID})
		} else {
			p := x.publish
			p.Dup = true
			list = append(list, &p)
		}
	}
	return list
}

func (r *repeater) newMessage() packets.Packet {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.open) >= 40 {
		return nil
	}
	r.next++
	p := packets.Publish{
		TopicName: fmt.Sprint(r.id, "/", rand.N(3)), QoS: r.qos(), PacketID: uint16(r.next),
		Payload: binary.BigEndian.AppendUint32(nil, r.next),
	}
	r.open[r.next] = &exchange{publish: p}
	return &p
}

func (r *repeater) answered(p packets.Packet) (answer packets.Packet, refused bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch p := p.(type) {
	case *packets.PubAck:
		if p.ReasonCode.IsError() {
			return nil, true
		}
		delete(r.open, uint32(p.PacketID))
	case *packets.PubComp:
		delete(r.open, uint32(p.PacketID))
	case *packets.PubRec:
		if p.ReasonCode.IsError() {
			return nil, true
		}
		if x := r.open[uint32(p.PacketID)]; x != nil {
			x.released = true
			return &packets.PubRel{PacketID: p.PacketID}, false
		}
	}
	return nil, false
}

func writePacket(conn net.Conn, v packets.Version, p packets.Packet) {
	data, _ := packets.Append(nil, p, v) // the packets are valid
	_, _ = conn.Write(data)              // the reader notices the end
}

// watcher is a subscriber that fails the test if a message first arrives after a later one of its
// publisher.
type watcher struct {
	id   string
	seen map[string]bool
	last map[string]uint32
}

// watch subscribes. A persistent subscriber connects again when it is disconnected.
func (s *loadSite) watch(node int, id, filter string, persistent bool) *watcher {
	w := &watcher{id: id, seen: make(map[string]bool), last: make(map[string]uint32)}
	connect := &packets.Connect{ProtocolVersion: packets.V311, ClientID: id, CleanStart: !persistent}
	c := s.connect(node, id, packets.V311, func(p *packets.Connect) { *p = *connect })
	c.Subscribe(2, filter)
	require.NoError(s.t, c.Conn.SetDeadline(time.Time{}))
	s.clients.Go(func() {
		w.read(s.t, c.Conn.(unbuffered).Conn)
		for persistent && s.t.Context().Err() == nil {
			time.Sleep(200 * time.Millisecond)
			if conn, err := s.brokers[node%len(s.brokers)].Dial(s.t.Context()); err == nil {
				writePacket(conn, packets.V311, connect)
				w.read(s.t, conn)
			}
		}
	})
	return w
}

func (w *watcher) read(t *testing.T, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(t.Context(), func() { _ = conn.Close() })()
	for {
		packet, err := packets.Read(conn, packets.V311, 1<<20)
		if err != nil {
			return
		}
		switch m := packet.(type) {
		case *packets.PubRel:
			writePacket(conn, packets.V311, &packets.PubComp{PacketID: m.PacketID})
		case *packets.Publish:
			from := m.TopicName[:len(m.TopicName)-2]
			n := binary.BigEndian.Uint32(m.Payload)
			if key := fmt.Sprint(from, " ", n); !w.seen[key] {
				assert.Greater(t, n, w.last[from], "%s from %s", w.id, from)
				w.seen[key] = true
				w.last[from] = max(n, w.last[from])
			}
			if m.QoS == 1 {
				writePacket(conn, packets.V311, &packets.PubAck{PacketID: m.PacketID})
			} else {
				writePacket(conn, packets.V311, &packets.PubRec{PacketID: m.PacketID})
			}
		}
	}
}

// No subscriber gets a message before an earlier one of the same publisher, whatever their topics
// and QoS, while the store goes away and comes back.
func TestOrderWhileTheStoreIsAway(t *testing.T) {
	for _, nodes := range longtest.Some(t, 1, []int{1, 3}) {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) { testOrder(t, nodes, 3) })
		t.Run(fmt.Sprint(nodes, " nodes, long"), func(t *testing.T) {
			longtest.Only(t, "minutes of outages")
			testOrder(t, nodes, 20)
		})
	}
}

func testOrder(t *testing.T, nodes, outages int) {
	synctest.Test(t, func(t *testing.T) {
		store := clustertest.NewSharedStorage()
		c := clustertest.New(t, nodes, clustertest.WithSharedStorage(store))
		s := &loadSite{t: t}
		var watchers []*watcher
		t.Cleanup(func() {
			s.clients.Wait()
			for _, w := range watchers {
				require.Greater(t, len(w.seen), 100*outages, w.id)
			}
		})
		for i := range nodes {
			s.brokers = append(s.brokers, c.Node(i).Broker())
		}
		// Topic 0 needs the store on node 0, topic 1 on node 1, and topic 2 nowhere.
		for i := range 2 {
			watchers = append(watchers, s.watch(i, fmt.Sprint("clean", i), "#", false),
				s.watch(i, fmt.Sprint("persistent", i), fmt.Sprint("+/", i), true))
		}
		for i := range 24 {
			r := &repeater{
				version: []packets.Version{packets.V311, packets.V5}[i%2], persistent: i/2%2 == 0,
				pause: []time.Duration{100 * time.Millisecond, 2 * time.Second}[i/12],
				qos:   func() packets.QoS { return packets.QoS(1 + []int{0, 1, rand.N(2)}[i/4%3]) },
			}
			r.id = fmt.Sprintf("%d-v%d-persistent-%v", i, r.version, r.persistent)
			s.clients.Go(func() { r.run(t.Context(), s.brokers[0]) })
		}
		bubble.DelayAll(c, 10*time.Millisecond)
		for i := range outages {
			time.Sleep(time.Second + rand.N(2*time.Second))
			store.Fail(errors.New("connection refused"))
			time.Sleep(time.Duration(8-i%3*3)*time.Second + rand.N(time.Second))
			store.Fail(nil)
		}
		time.Sleep(3 * time.Second)
	})
}
