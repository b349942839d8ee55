package behaviour_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

// publishing is a broker or a cluster on the disk, with the default durability.
type publishing struct {
	*testing.B
	broker *shoal.Broker
	later  *delayed.Publisher
	dial   func(node int) net.Conn
}

func newPublishing(b *testing.B, nodes int) *publishing {
	limits := delayed.Config{MaxMessages: 1 << 30, MaxBytes: 1 << 30}
	queues := shoal.WithLimits(shoal.Limits{QueuedMessages: 1 << 30, QueuedBytes: 1 << 30})
	p := &publishing{B: b}
	if nodes == 1 {
		p.broker, p.later = startDelaying(b, limits, queues, shoal.WithListen("tcp://127.0.0.1:0"),
			shoal.WithStorage(disk.Open(filepath.Join(b.TempDir(), "data"))))
		p.dial = func(int) net.Conn {
			conn, err := net.Dial("tcp", p.broker.Addrs()[0].String())
			require.NoError(b, err)
			return conn
		}
		return p
	}
	later := make([]*delayed.Publisher, nodes)
	c := clustertest.New(b, nodes, clustertest.WithDisk(), clustertest.WithBroker(func(i int) []shoal.Option {
		later[i], _ = delayed.New(limits)
		return []shoal.Option{shoal.WithAnonymous(), queues, shoal.WithPublishHandler(delayed.Prefix, later[i].Handle)}
	}))
	var running sync.WaitGroup
	b.Cleanup(running.Wait)
	for i := range later {
		running.Go(func() { assert.NoError(b, later[i].Run(b.Context(), c.Node(i).Broker())) })
	}
	p.broker, p.later = c.Node(1).Broker(), later[1]
	p.dial = func(node int) net.Conn { return c.Dial(b, node) }
	return p
}

// cpu returns the processor time of do for each of n messages, in nanoseconds.
func (p *publishing) cpu(n int, do func()) float64 {
	before := processorTime()
	do()
	return float64(processorTime()-before) / float64(n)
}

// asClient publishes n messages, 500 in a write. It encodes them once, and only counts the bytes of
// the PUBACKs, so that nearly all the time is the broker's.
func (p *publishing) asClient(topic string, n int) float64 {
	const window = 500
	conn := p.dial(1)
	persistentClient(p, conn, "pub")
	require.NoError(p, conn.SetDeadline(time.Time{}))
	var encoded, acks []byte
	for i, m := range numberedMessages(topic, window) {
		publish := &packets.Publish{TopicName: topic, QoS: 1, PacketID: uint16(i + 1), Payload: m.Payload}
		encoded, _ = publish.Append(encoded, packets.V5)
		acks = packets.AppendAck(acks, packets.TypePubAck, packets.V5, publish.PacketID, packets.Success)
	}
	rounds := (n + window - 1) / window
	got := make([]byte, len(acks))
	return p.cpu(rounds*window, func() {
		for range rounds {
			_, err := conn.Write(encoded)
			require.NoError(p, err)
			_, err = io.ReadFull(conn, got)
			require.NoError(p, err)
			require.True(p, bytes.Equal(acks, got))
		}
	})
}

func (p *publishing) inBatches(messages []shoal.Message) float64 {
	return p.cpu(len(messages), func() {
		for batch := range slices.Chunk(messages, 500) {
			require.NoError(p, errors.Join(p.broker.PublishBatch(p.Context(), batch)...))
		}
	})
}

// whenDue lets n delayed messages of a client become due at about the same time. It returns the processor time
// for storing one, that for publishing and deleting one, and how late the last one is.
func (p *publishing) whenDue(n int) (stored, due float64, late time.Duration) {
	delay := time.Duration(2+n/10_000) * time.Second
	first := time.Now().Add(delay)
	stored = p.asClient(fmt.Sprintf("$delayed/%d/t", delay/time.Second), n)
	last := time.Now().Add(delay)
	require.True(p, time.Now().Before(first), "some are due already")
	time.Sleep(time.Until(first))
	due = p.cpu(n, func() {
		for {
			page, err := p.later.List(p.Context(), "", 1)
			require.NoError(p, err)
			if page.Total == 0 {
				return
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
	return stored, due, time.Since(last)
}

// BenchmarkProgramPublishes compares the processor time of all nodes for a message of 100 bytes to
// the persistent session of an offline client. The message comes from a client that sends 500 at a
// time, from PublishBatch with as many, from a loop of Publish, or from a delayed message that is
// due.
func BenchmarkProgramPublishes(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", nodes), func(b *testing.B) {
			p := newPublishing(b, nodes)
			sub := persistentClient(b, p.dial(2), "sub")
			sub.Subscribe(1, "t")
			sub.Disconnect()
			messages := numberedMessages("t", b.N)
			p.inBatches(messages) // the first ones also fill the pools
			client, batch := p.asClient("t", b.N), p.inBatches(messages)
			few := messages[:min(b.N, 500)]
			loop := p.cpu(len(few), func() {
				for _, m := range few {
					require.NoError(b, p.broker.Publish(b.Context(), m))
				}
			})
			stored, due, late := p.whenDue(b.N)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(client, "cpu-ns/client")
			b.ReportMetric(batch/client, "batch/client")
			b.ReportMetric(loop/client, "loop/client")
			b.ReportMetric(stored/client, "delaying/client")
			b.ReportMetric(due/client, "due/client")
			b.ReportMetric(float64(late.Milliseconds()), "ms-late")
		})
	}
}
