package kepttest

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

const roundTrip = 60 * time.Millisecond

// distant is a client on a link with a delay. Its packets reach the broker after roundTrip, which
// the broker cannot tell from half of that in each direction.
type distant struct {
	version packets.Version
	ack     *packets.ConnAck
	out     chan timedPacket
	hasLost atomic.Bool // its connection
}

type timedPacket struct {
	due   time.Time
	bytes []byte
}

// connectDistant calls handle for each packet after the CONNACK, on one goroutine.
func (s *system) connectDistant(node int, p *packets.Connect, handle func(*distant, packets.Packet)) *distant {
	conn := s.dial(node)
	c := mqtttest.New(s.t, conn, p.ProtocolVersion)
	c.Timeout = time.Minute
	if p.ProtocolVersion == packets.V5 {
		p.Properties.SessionExpiryInterval = packets.Some(uint32(86400))
	}
	c.Send(p)
	in := bufio.NewReader(conn)
	first, err := packets.Read(in, p.ProtocolVersion, 1<<20)
	require.NoError(s.t, err)
	require.NoError(s.t, conn.SetDeadline(time.Time{}))
	d := &distant{version: p.ProtocolVersion, ack: first.(*packets.ConnAck), out: make(chan timedPacket, 1<<14)}
	require.Equal(s.t, packets.Success, d.ack.ReasonCode)

	var running sync.WaitGroup
	running.Go(func() { d.write(s.t.Context(), conn) })
	running.Go(func() {
		defer d.hasLost.Store(true)
		for {
			p, err := packets.Read(in, d.version, 1<<20)
			if err != nil {
				return
			}
			handle(d, p)
		}
	})
	s.t.Cleanup(func() { _ = conn.Close(); running.Wait() })
	return d
}

// write also sends a PINGREQ each second.
func (d *distant) write(ctx context.Context, conn net.Conn) {
	ping := time.NewTicker(time.Second)
	defer ping.Stop()
	for {
		select {
		case p := <-d.out:
			time.Sleep(time.Until(p.due))
			_, _ = conn.Write(p.bytes) // the reader notices the end
		case <-ping.C:
			_, _ = conn.Write([]byte{byte(packets.TypePingReq) << 4, 0})
		case <-ctx.Done():
			return
		}
	}
}

func (d *distant) send(p packets.Packet) {
	b, err := packets.Append(nil, p, d.version)
	if err != nil {
		panic(err)
	}
	d.out <- timedPacket{time.Now().Add(roundTrip), b}
}

// fleet is some devices with wills. Each keeps publishing readings to "t", with a window of 20.
type fleet struct {
	devices      []*distant
	sent, acked  []atomic.Int64
	isOver       atomic.Bool
	size         int
	betweenSends time.Duration
}

const fleetSize = 6

func (s *system) startFleet(size int, interval time.Duration) *fleet {
	f := &fleet{
		sent: make([]atomic.Int64, fleetSize), acked: make([]atomic.Int64, fleetSize), size: size,
		betweenSends: interval,
	}
	var running sync.WaitGroup
	for i := range fleetSize {
		connect := &packets.Connect{
			ProtocolVersion: []packets.Version{packets.V311, packets.V5}[i%2], ClientID: fmt.Sprint("device", i),
			KeepAlive: 5, Will: &packets.Will{TopicName: "t", QoS: 1, Payload: []byte("gone")},
		}
		d := s.connectDistant(i%3, connect, func(_ *distant, p packets.Packet) {
			if ack, ok := p.(*packets.PubAck); ok && !ack.ReasonCode.IsError() {
				f.acked[i].Add(1)
			}
		})
		f.devices = append(f.devices, d)
		running.Go(func() { f.report(s.t.Context(), i, d) })
	}
	s.t.Cleanup(running.Wait)
	return f
}

func (f *fleet) report(ctx context.Context, i int, d *distant) {
	time.Sleep(f.betweenSends * time.Duration(i) / fleetSize) // so that readings arrive in each round trip
	for ctx.Err() == nil && !f.isOver.Load() {
		if n := f.sent[i].Load(); n-f.acked[i].Load() < 20 {
			reading := make([]byte, f.size)
			reading[0] = byte(i)
			binary.BigEndian.PutUint64(reading[1:], uint64(n))
			f.sent[i].Add(1)
			d.send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: uint16(n%60_000 + 1), Payload: reading})
		}
		time.Sleep(f.betweenSends)
	}
}

// progress returns the number of each device's readings that have been sent.
func (f *fleet) progress() (sent [fleetSize]int64) {
	for i := range sent {
		sent[i] = f.sent[i].Load()
	}
	return sent
}

// readings is what a consumer has got from a fleet.
type readings struct {
	mu    sync.Mutex
	got   [fleetSize]map[int64]bool
	wills int
}

func (r *readings) add(payload []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if string(payload) == "gone" {
		r.wills++
		return
	}
	if r.got[payload[0]] == nil {
		r.got[payload[0]] = make(map[int64]bool)
	}
	r.got[payload[0]][int64(binary.BigEndian.Uint64(payload[1:]))] = true
}

// hasAll reports whether each device's readings from one number up to another have arrived.
func (r *readings) hasAll(from, to [fleetSize]int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range fleetSize {
		for n := from[i]; n < to[i]; n++ {
			if !r.got[i][n] {
				return false
			}
		}
	}
	return true
}

// outage takes one kind of consumer through a full queue.
type outage struct {
	name    string
	options func(*sink) shoal.Option // may be nil
	attend  func(*system, *sink)     // may be nil
	filter  string                   // of the client "backend"; "" for the application's consumers
	drops   bool
}

// outages has each kind of consumer that needs no setting.
func outages() []outage {
	list := []outage{
		{name: "client", filter: "t", drops: true},
		{name: "group", filter: "$share/workers/t", drops: true},
	}
	for _, c := range consumers {
		list = append(list, outage{name: c.name, options: c.option, attend: c.attend})
	}
	return list
}

// run lets a fleet fill the queue, and go on while the consumer returns. outageLasts is how long
// the queue stays full.
func (o outage) run(t *testing.T, s *system, k *sink, size int, outageLasts time.Duration) {
	t.Helper()
	got := new(readings)
	*k = sink{also: got.add}
	if o.attend != nil {
		o.attend(s, k)
	}
	if o.filter != "" {
		s.leave("backend", o.filter)
	}
	f := s.startFleet(size, 100*time.Millisecond)
	const patience, look = 2 * time.Minute, 100 * time.Millisecond
	require.Eventually(t, func() bool {
		waiting, dropped := 0, uint64(0)
		for node := range 3 {
			m := s.broker(node).Metrics()
			waiting += m.WaitingPublishers
			dropped += m.Dropped[shoal.DropQueueFull]
		}
		return o.drops && dropped > 0 || !o.drops && waiting >= fleetSize
	}, patience, look, "the queue does not fill")
	time.Sleep(outageLasts)

	var from [fleetSize]int64
	clients := f.devices
	if o.filter == "" {
		k.open()
	} else {
		connect := &packets.Connect{ProtocolVersion: packets.V5, ClientID: "backend"}
		backend := s.connectDistant(2, connect, func(d *distant, p packets.Packet) {
			if p, ok := p.(*packets.Publish); ok {
				got.add(p.Payload)
				d.send(&packets.PubAck{PacketID: p.PacketID})
			}
		})
		require.Equal(t, !o.drops, backend.ack.SessionPresent)
		clients = append(clients, backend)
	}
	if o.drops {
		from = f.progress()
	}
	time.Sleep(outageLasts / 2)
	to := f.progress()
	for i := range to {
		to[i] += 30 // which shows that each device goes on
	}
	assert.Eventually(t, func() bool { return got.hasAll(from, to) }, patience, look, "readings are missing")
	f.isOver.Store(true)
	for i, d := range clients {
		require.False(t, d.hasLost.Load(), "client %d was disconnected", i)
	}
	got.mu.Lock()
	defer got.mu.Unlock()
	require.Zero(t, got.wills)
	require.NotContains(t, strings.Join(s.status().Problems, "\n"), "is full")
}

func (o outage) brokerOptions(k *sink, more ...shoal.Option) func() []shoal.Option {
	if o.options != nil {
		more = append(more, o.options(k))
	}
	return with(more...)
}

func TestFullQueueRecoversWithoutAnySetting(t *testing.T) {
	longtest.SingleIfQuick(t)
	for _, o := range outages() {
		t.Run(o.name, func(t *testing.T) {
			k := new(sink)
			free, size := int64(6<<20), 8<<10
			if o.name == "client" || o.drops && longtest.Enabled(t) {
				free, size = 220<<20, 100<<10 // a connected client has 64 MiB in any case
			}
			onSmallStores(t, free, o.brokerOptions(k), func(t *testing.T, s *system) {
				o.run(t, s, k, size, longtest.Or(t, 8*time.Second, time.Minute))
			})
		})
	}
}

func TestFullQueueRecoversAtEachLimit(t *testing.T) {
	longtest.SingleIfQuick(t)
	run := func(o outage) func(*testing.T, *system) {
		return func(t *testing.T, s *system) { o.run(t, s, new(sink), 1000, 10*time.Second) }
	}
	drops, waits := run(outage{filter: "t", drops: true}), run(outage{filter: "t"})
	t.Run("queued-messages", func(t *testing.T) {
		everywhere(t, with(shoal.WithLimits(shoal.Limits{QueuedMessages: 50})), drops)
	})
	t.Run("refuse-when-full", func(t *testing.T) { everywhere(t, protected(), waits) })
	t.Run("backlog-bytes", func(t *testing.T) { onOwnDisks(t, smallBacklog, waits) })
}

func TestClientReturnsToAFullSharedLimit(t *testing.T) {
	longtest.Only(t, "a fleet publishes for a long time")
	options := with(shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: 1 << 20}),
		shoal.WithLimits(shoal.Limits{InFlight: 1000})) // a shorter queue would always have space
	alone(t, options, func(t *testing.T, s *system) {
		s.leave("backend", "t")
		f := s.startFleet(16, 5*time.Millisecond)
		time.Sleep(15 * time.Second)
		connect := &packets.Connect{ProtocolVersion: packets.V5, ClientID: "backend"}
		backend := s.connectDistant(0, connect, func(d *distant, p packets.Packet) {
			if p, ok := p.(*packets.Publish); ok {
				d.send(&packets.PubAck{PacketID: p.PacketID})
			}
		})
		dropped := s.single.Metrics().Dropped[shoal.DropBrokerFull]
		require.NotZero(t, dropped)
		time.Sleep(5 * time.Second)
		f.isOver.Store(true)
		require.False(t, backend.hasLost.Load())
		require.Equal(t, dropped, s.single.Metrics().Dropped[shoal.DropBrokerFull])
	})
}

func TestClientIsDisconnectedOnceForAnEpisodeOfLoss(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, with(shortQueues), func(t *testing.T, s *system) {
		s.leave("backend", "t")
		s.publish(11, 0)
		stuck := s.connect(0, "backend")
		require.False(t, stuck.Ack.SessionPresent)
		stuck.Manual = true
		time.Sleep(10 * time.Second)
		s.publish(5, 0) // the episode goes on
		require.True(t, stuck.Connected())
		stuck.Close()

		c := s.connect(0, "backend")
		require.False(t, c.Ack.SessionPresent, "more is missing than at the last CONNACK")
		requireNumbers(t, c, 10)
		c.Manual = true
		s.publish(100, 0) // it has caught up, so this is a new episode
		require.Equal(t, packets.QuotaExceeded, c.AwaitEnd().ReasonCode)
	})
}

func TestReconnectingDoesNotLengthenAQueueWithoutEnd(t *testing.T) {
	alone(t, with(shortQueues), func(t *testing.T, s *system) {
		s.leave("backend", "t")
		for range 20 {
			c := s.connect(0, "backend")
			c.Manual = true
			s.publish(8, 0)
			c.Close()
		}
		require.LessOrEqual(t, s.connect(0, "backend").Count(time.Second), 30)
	})
}

func TestClientThatStaysStuckIsDisconnectedAgain(t *testing.T) {
	alone(t, with(shortQueues), func(t *testing.T, s *system) {
		s.leave("backend", "t")
		s.publish(11, 0)
		stuck := s.connect(0, "backend")
		stuck.Manual = true
		time.Sleep(10 * time.Minute)
		s.publish(1, 0)
		require.Equal(t, packets.QuotaExceeded, stuck.AwaitEnd().ReasonCode)
	})
}

// Both sides use QoS 2 and keep reconnecting, and the consumer has a window of one message.
func TestReconnectsAtAFullQueueNeitherStallNorRepeat(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, protected(), func(t *testing.T, s *system) {
		consume := func(node int) *mqtttest.Client {
			c := mqtttest.New(t, s.dial(node), packets.V5)
			c.Timeout, c.Manual = time.Minute, true
			c.Connect(&packets.Connect{ClientID: "backend", Properties: packets.Properties{
				SessionExpiryInterval: packets.Some[uint32](3600), ReceiveMaximum: packets.Some[uint16](1),
			}})
			return c
		}
		backend := consume(0)
		backend.Subscribe(2, "t")
		backend.Disconnect()
		device := s.connect(1, "device")
		for n := range 10 {
			device.PublishWith(numbered(2, n))
		}
		for n := 0; n < 24; n += 2 {
			time.Sleep(time.Second)
			p := numbered(2, 10+n)
			device.Send(p)
			requireHeld(device, time.Second)
			device = s.connect(n%3, "device")
			p.Dup = true
			device.Send(p)
			backend = consume(n % 3)
			require.Equal(t, n, numberOf(backend.Receive().Payload))
			require.Equal(t, n+1, numberOf(backend.Receive().Payload))
			backend.Disconnect()
			device.Published(p)
			device.PublishWith(numbered(2, 11+n))
		}
		backend = consume(0)
		for n := 24; n < 34; n++ {
			require.Equal(t, n, numberOf(backend.Receive().Payload))
		}
		backend.ExpectNoMessage(time.Second)
	})
}
