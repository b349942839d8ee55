//go:build integration

package processtest

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/nemesis"
	"github.com/shoalmq/shoal/cluster/history"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

const logStream = "streams: {log: {filters: [log/#]}}\n"

// streamReader is a persistent client that reads logStream, and moves to the next node every two
// seconds. The payloads are numbers that grow.
type streamReader struct {
	t          *testing.T
	atPosition map[string]int
	got        map[int]bool
	last       int      // the number of the last message, or -1
	isTold     bool     // a gap notice has arrived since
	gaps       [][2]int // the numbers before and after each notice
}

// writeToAStream publishes through all nodes in turn for a time, while a streamReader follows. check
// fails the test unless the reader has got each acknowledged message. Only after the store was
// emptied may it have been told of a gap instead.
func writeToAStream(t *testing.T, p nemesis.Target, lasts time.Duration,
) (check func(history.History)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), lasts)
	r := &streamReader{t: t, atPosition: make(map[string]int), got: make(map[int]bool), last: -1}
	var acknowledged []int
	next := 0
	publish := func(ctx context.Context) bool {
		m := &packets.Publish{TopicName: "log/a", Payload: []byte(strconv.Itoa(next))}
		ok := publishOnce(ctx, p, next, m)
		if ok {
			acknowledged = append(acknowledged, next)
		}
		next++
		return ok
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for syncx.Sleep(ctx, 50*time.Millisecond) {
			publish(ctx)
		}
	})
	wg.Go(func() {
		for n := 0; syncx.Sleep(ctx, 100*time.Millisecond); n++ {
			r.visit(ctx, p, n)
		}
	})
	t.Cleanup(wg.Wait)
	return func(h history.History) {
		cancel()
		wg.Wait()
		require.NotEmpty(t, acknowledged)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for !publish(ctx) {
			require.True(t, syncx.Sleep(ctx, time.Second), "the stream takes no message")
		}
		for n := 0; !r.got[next-1]; n++ {
			require.True(t, syncx.Sleep(ctx, 100*time.Millisecond), "the reader stands at %d", r.last)
			r.visit(ctx, p, n)
		}
		t.Logf("%d messages for a stream were acknowledged, and its reader was told of %d gaps",
			len(acknowledged), len(r.gaps))
		wasEmptied := slices.ContainsFunc(h, func(e history.Event) bool {
			return e.Fault == string(nemesis.StoreEmpty)
		})
		missing := slices.DeleteFunc(acknowledged, func(n int) bool {
			covers := func(gap [2]int) bool { return gap[0] < n && n < gap[1] }
			return r.got[n] || wasEmptied && slices.ContainsFunc(r.gaps, covers)
		})
		require.Empty(t, missing, "these messages for a stream were acknowledged; gaps: %v", r.gaps)
	}
}

// visit reads on the nth node, until its time is over or the connection fails.
func (r *streamReader) visit(ctx context.Context, p nemesis.Target, n int) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	conn, err := p.DialContext(ctx, n%p.Nodes())
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	connect := &packets.Connect{ProtocolVersion: packets.V5, ClientID: "stream-reader"}
	connect.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	for err = writePacket(conn, connect); err == nil; {
		var received packets.Packet
		received, err = packets.Read(conn, packets.V5, 1<<16)
		switch received := received.(type) {
		case *packets.ConnAck:
			err = writePacket(conn, &packets.Subscribe{
				PacketID:      1,
				Subscriptions: []packets.Subscription{{TopicFilter: "$stream/log/log/#", QoS: 1}},
			})
		case *packets.Publish:
			r.note(received)
			err = writePacket(conn, &packets.PubAck{PacketID: received.PacketID})
		}
	}
}

func (r *streamReader) note(m *packets.Publish) {
	if strings.HasSuffix(m.TopicName, "/$gap") {
		r.isTold = true
		return
	}
	n, err := strconv.Atoi(string(m.Payload))
	if err != nil || len(m.Properties.UserProperties) == 0 {
		r.t.Errorf("the reader of a stream has got %q on %s", m.Payload, m.TopicName)
		return
	}
	position := m.Properties.UserProperties[0].Value
	if other, ok := r.atPosition[position]; ok && other != n {
		r.t.Errorf("position %s of a stream has had the messages %d and %d", position, other, n)
	}
	r.atPosition[position] = n
	if r.isTold {
		r.gaps = append(r.gaps, [2]int{r.last, n})
	}
	r.got[n] = true
	r.last = n
	r.isTold = false
}

func writePacket(conn net.Conn, p packets.Packet) error {
	b, err := packets.Append(nil, p, packets.V5)
	if err != nil {
		return err
	}
	_, err = conn.Write(b)
	return err
}
