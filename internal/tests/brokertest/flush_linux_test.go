package brokertest

import (
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// countedReads counts the reads that return data.
type countedReads struct {
	net.Conn
	n int
}

func (c *countedReads) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.n++
	}
	return n, err
}

// TestDeferredAnswersLeaveTogether checks that the PUBACKs of messages that were stored with one
// Commit are sent with few writes. On a unixpacket socket, each read returns what one write sent.
func TestDeferredAnswersLeaveTogether(t *testing.T) {
	store := stuckStore{memory.New(), stuck{make(chan struct{})}, "Commit", make(chan struct{})}
	l, err := net.Listen("unixpacket", filepath.Join(t.TempDir(), "socket"))
	require.NoError(t, err)
	b := start(t, shoal.WithStorage(store), shoal.WithListener(l))
	sub, _ := connectWith(t, b, persistent("sub", true))
	sub.Subscribe(1, "t")
	sub.Disconnect()
	nc, err := net.Dial("unixpacket", l.Addr().String())
	require.NoError(t, err)
	reads := &countedReads{Conn: nc}
	pub := mqtttest.New(t, reads, packets.V5)
	pub.Connect(&packets.Connect{ClientID: "pub", CleanStart: true})
	close(store.now)
	const n = 1000
	var all []byte
	for i := range n {
		all = append(all, encoded(t, packets.V5, &packets.Publish{
			TopicName: "t", QoS: 1,
			PacketID: uint16(i + 1),
		})...)
	}
	pub.SendRaw(all)
	require.Eventually(t, func() bool {
		return b.Metrics().MessagesReceived == n
	}, timelimit.Of(5*time.Second), time.Millisecond)
	before := reads.n
	close(store.release)
	for i := range n {
		ack, ok := pub.Expect(packets.TypePubAck).(*packets.PubAck)
		require.True(t, ok)
		require.EqualValues(t, i+1, ack.PacketID)
	}
	// The number of writes depends on the scheduler: up to n/5 with the race detector.
	require.Less(t, reads.n-before, n/4)
}
