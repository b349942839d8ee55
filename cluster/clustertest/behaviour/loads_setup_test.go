package behaviour_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// loadSite is a single broker or a cluster.
type loadSite struct {
	t       *testing.T
	brokers []*shoal.Broker
	log     *logBuffer
	clients sync.WaitGroup
}

// onOneAndThree runs a test on a single broker and on three nodes.
func onOneAndThree(t *testing.T, test func(t *testing.T, s *loadSite), opts ...shoal.Option) {
	options := func(log io.Writer) []shoal.Option {
		return append([]shoal.Option{
			shoal.WithAnonymous(), shoal.WithLogger(slog.New(slog.NewTextHandler(log, nil))),
		}, opts...)
	}
	run := func(t *testing.T, log *logBuffer, brokers ...*shoal.Broker) {
		s := &loadSite{t: t, brokers: brokers, log: log}
		t.Cleanup(s.clients.Wait) // after their connections are closed
		test(t, s)
	}
	t.Run("one node", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			log := new(logBuffer)
			b, err := shoal.New(options(log)...)
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
			run(t, log, b)
		})
	})
	t.Run("three nodes", func(t *testing.T) {
		log := new(logBuffer)
		bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
			run(t, log, c.Node(0).Broker(), c.Node(1).Broker(), c.Node(2).Broker())
		}, clustertest.WithBroker(func(int) []shoal.Option { return options(log) }))
	})
}

func (s *loadSite) dropped() (total uint64) {
	for _, b := range s.brokers {
		for _, n := range b.Metrics().Dropped {
			total += n
		}
	}
	return total
}

// connect connects a client with a persistent session. A single broker stands for every node.
func (s *loadSite) connect(node int, id string, v packets.Version,
	change ...func(*packets.Connect),
) *mqtttest.Client {
	conn, err := s.brokers[node%len(s.brokers)].Dial(s.t.Context())
	require.NoError(s.t, err)
	p := &packets.Connect{ProtocolVersion: v, ClientID: id}
	if v == packets.V5 {
		p.Properties.SessionExpiryInterval = packets.Some[uint32](3600)
	}
	for _, f := range change {
		f(p)
	}
	c := mqtttest.New(s.t, unbuffered{conn}, v)
	c.Timeout = time.Minute
	c.Connect(p)
	return c
}

// unbuffered keeps a client from reading ahead, so that a peer can take over its connection.
type unbuffered struct{ net.Conn }

func (u unbuffered) Read(b []byte) (int, error) { return u.Conn.Read(b[:1]) }

func cleanSession(p *packets.Connect) {
	p.CleanStart = true
	p.Properties = packets.Properties{}
}

// peer is a client that reads on a goroutine of its own, as client libraries do.
type peer struct {
	conn     net.Conn
	version  packets.Version
	received atomic.Int64      // messages
	answers  chan packets.Type // all other packets, except for PUBREL
	out      chan []byte

	mu   sync.Mutex
	seen map[uint32]int // how often each message has arrived, by its number
}

// never is a time per message that makes a subscriber read, but acknowledge nothing.
const never = time.Duration(-1)

// run takes over a connection. The client needs perMessage for each message.
func (s *loadSite) run(c *mqtttest.Client, perMessage time.Duration) *peer {
	require.NoError(s.t, c.Conn.SetDeadline(time.Time{}))
	p := &peer{
		conn: c.Conn.(unbuffered).Conn, version: c.Version, answers: make(chan packets.Type, 1<<16),
		out: make(chan []byte, 1<<16), seen: make(map[uint32]int),
	}
	s.clients.Go(func() { p.read(perMessage) })
	s.write(p)
	return p
}

// write writes what the peer sends, until the test ends.
func (s *loadSite) write(p *peer) {
	ctx := s.t.Context()
	s.clients.Go(func() {
		for {
			select {
			case b := <-p.out:
				for len(p.out) > 0 && len(b) < 64<<10 {
					b = append(b, <-p.out...)
				}
				_, _ = p.conn.Write(b) // the reader notices the end
			case <-ctx.Done():
				return
			}
		}
	})
}

func (s *loadSite) subscriber(node int, id, filter string, qos packets.QoS, perMessage time.Duration,
) *peer {
	c := s.connect(node, id, packets.V311, cleanSession)
	c.Subscribe(qos, filter)
	return s.run(c, perMessage)
}

func (p *peer) send(packet packets.Packet) {
	b, err := packets.Append(nil, packet, p.version)
	if err != nil {
		panic(err)
	}
	p.out <- b
}

func (p *peer) read(perMessage time.Duration) {
	r := bufio.NewReader(p.conn)
	var busy time.Duration // slept in steps, since each costs the cluster real time
	for {
		first, _ := r.ReadByte()
		n, err := binary.ReadUvarint(r)
		body := make([]byte, n)
		if err == nil {
			_, err = io.ReadFull(r, body)
		}
		if err != nil {
			return
		}
		switch t := packets.Type(first >> 4); t {
		case packets.TypePublish:
			busy += max(0, perMessage)
			if busy >= 10*time.Millisecond {
				time.Sleep(busy)
				busy = 0
			}
			p.receive(packets.QoS(first>>1&3), body, perMessage != never)
		case packets.TypePubRel:
			p.send(&packets.PubComp{PacketID: binary.BigEndian.Uint16(body)})
		case packets.TypePubRec:
			p.send(&packets.PubRel{PacketID: binary.BigEndian.Uint16(body)})
		default:
			p.answers <- t
		}
	}
}

func (p *peer) receive(qos packets.QoS, body []byte, acknowledge bool) {
	p.mu.Lock()
	p.seen[binary.BigEndian.Uint32(body[len(body)-4:])]++
	p.mu.Unlock()
	p.received.Add(1)
	if qos == 0 || !acknowledge {
		return
	}
	id := binary.BigEndian.Uint16(body[2+binary.BigEndian.Uint16(body):])
	if qos == 1 {
		p.send(&packets.PubAck{PacketID: id})
	} else {
		p.send(&packets.PubRec{PacketID: id})
	}
}

// load is what a publisher sends to the topic "t".
type load struct {
	qos      packets.QoS
	messages int
	size     int           // at least 4 bytes, for the number of the message
	window   int           // unacknowledged messages
	every    time.Duration // 0 for as fast as possible
}

// publish sends a load from node 0, and returns when all of it is acknowledged.
func (s *loadSite) publish(id string, l load) {
	p := s.run(s.connect(0, id, packets.V311, cleanSession), 0)
	open := 0
	for i := range l.messages {
		m := &packets.Publish{
			TopicName: "t", QoS: l.qos,
			Payload: binary.BigEndian.AppendUint32(make([]byte, l.size-4, l.size), uint32(i)),
		}
		if l.qos > 0 {
			for ; open >= l.window; open-- {
				<-p.answers
			}
			m.PacketID = uint16(i%65535 + 1)
			open++
		}
		p.send(m)
		if l.every > 0 {
			time.Sleep(l.every)
		}
	}
	for range open {
		<-p.answers
	}
}

// await waits until the subscribers have got n messages together.
func await(t *testing.T, n int, limit time.Duration, subscribers ...*peer) {
	t.Helper()
	sum := 0
	for end := time.Now().Add(limit); sum < n && time.Now().Before(end); {
		time.Sleep(50 * time.Millisecond)
		sum = 0
		for _, p := range subscribers {
			sum += int(p.received.Load())
		}
	}
	require.Equal(t, n, sum, "messages within %v", limit)
}

type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
