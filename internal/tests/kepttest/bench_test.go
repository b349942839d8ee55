//go:build unix

package kepttest

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// BenchmarkWaitingFleet lets 10,000 devices wait for a consumer whose queue has 1,000 messages. It
// reports the share of one core that the process uses before and while they wait, and how long the
// consumer then needs for their messages: as they are released, and from a queue that has them all.
// Three devices in four use TCP, so that it needs fewer than 20,000 file descriptors.
func BenchmarkWaitingFleet(b *testing.B) {
	const devices, short = 11_000, 1000
	for range b.N {
		idle, waiting, released := serveFleet(b, devices, short)
		_, _, queued := serveFleet(b, devices, 2*devices)
		b.ReportMetric(100*idle, "%CPU-idle")
		b.ReportMetric(100*waiting, "%CPU-waiting")
		b.ReportMetric(released.Seconds(), "s-released")
		b.ReportMetric(queued.Seconds(), "s-queued")
	}
}

func serveFleet(b *testing.B, devices, limit int) (idle, waiting float64, serving time.Duration) {
	b.Helper()
	const work = 100 * time.Microsecond // for each message
	isBack, isDone := make(chan struct{}), make(chan struct{})
	var handled atomic.Int32
	handle := func(ctx context.Context, _ shoal.Message) error {
		select {
		case <-isBack:
		case <-ctx.Done():
			return ctx.Err()
		}
		for began := time.Now(); time.Since(began) < work; {
		}
		if int(handled.Add(1)) == devices {
			close(isDone)
		}
		return nil
	}
	broker, err := shoal.New(shoal.WithListen("tcp://127.0.0.1:0"), shoal.WithAnonymous(), shoal.WithMemoryOnly(),
		shoal.WithLimits(shoal.Limits{QueuedMessages: limit}), shoal.WithLogger(slog.New(slog.DiscardHandler)),
		shoal.WithSubscription("database", []string{"t"}, handle))
	require.NoError(b, err)
	require.NoError(b, broker.Start(b.Context()))
	defer func() { require.NoError(b, broker.Shutdown(b.Context())) }()

	send := func(conn net.Conn, p packets.Packet) {
		bytes, err := packets.Append(nil, p, packets.V311)
		require.NoError(b, err)
		_, err = conn.Write(bytes)
		require.NoError(b, err)
	}
	conns := make([]net.Conn, devices)
	for i := range conns {
		if i%4 == 0 {
			conns[i], err = broker.Dial(b.Context())
		} else {
			conns[i], err = new(net.Dialer).DialContext(b.Context(), "tcp", broker.Addrs()[0].String())
		}
		require.NoError(b, err)
		send(conns[i], &packets.Connect{ProtocolVersion: packets.V311, ClientID: fmt.Sprint(i), CleanStart: true})
		_, err = packets.Read(bufio.NewReaderSize(conns[i], 16), packets.V311, 16)
		require.NoError(b, err)
	}
	idle = cpuShare(b)
	for _, conn := range conns {
		send(conn, &packets.Publish{TopicName: "t", QoS: 1, PacketID: 1, Payload: make([]byte, 200)})
	}
	waiting = cpuShare(b)
	// A full queue still takes the messages that are on their way.
	require.InDelta(b, max(0, devices-limit), broker.Metrics().WaitingPublishers, 20)
	began := time.Now()
	close(isBack)
	<-isDone
	serving = time.Since(began)
	for _, conn := range conns {
		require.NoError(b, conn.Close())
	}
	return idle, waiting, serving
}

// cpuShare returns the share of one core that the process uses, once it has settled.
func cpuShare(b *testing.B) float64 {
	b.Helper()
	used := func() time.Duration {
		var usage syscall.Rusage
		require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	const settling, measuring = 2 * time.Second, 5 * time.Second
	time.Sleep(settling)
	before := used()
	time.Sleep(measuring)
	return float64(used()-before) / float64(measuring)
}
