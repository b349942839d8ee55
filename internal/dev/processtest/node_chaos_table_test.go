//go:build integration

package processtest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/nemesis"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// writeToATable publishes delayed messages through all nodes in turn for a time, each of which is
// written to a table and later retained. check fails the test unless all are retained that were
// acknowledged.
func writeToATable(t *testing.T, p nemesis.Target, lasts time.Duration) (check func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), lasts)
	missing := make(map[string]bool)
	var wg sync.WaitGroup
	wg.Go(func() {
		for n := 0; syncx.Sleep(ctx, 250*time.Millisecond); n++ {
			topic := fmt.Sprint("table/", n)
			m := &packets.Publish{TopicName: "$delayed/5/" + topic, Payload: []byte{1}, Retain: true}
			if publishOnce(ctx, p, n, m) {
				missing[topic] = true
			}
		}
	})
	t.Cleanup(wg.Wait)
	return func() {
		cancel()
		wg.Wait()
		t.Logf("%d writes to a table were acknowledged", len(missing))
		require.NotEmpty(t, missing)
		conn, err := p.DialContext(t.Context(), 0)
		require.NoError(t, err)
		c := newClient(t, conn, packets.V5)
		c.Connect(&packets.Connect{ClientID: "table-reader", CleanStart: true})
		c.Subscribe(1, "table/#")
		defer func() { require.Empty(t, missing, "these delayed messages were acknowledged") }()
		for len(missing) > 0 {
			delete(missing, c.Receive().TopicName)
		}
	}
}

// publishOnce publishes with QoS 1 through the nth node, on a connection of its own.
func publishOnce(ctx context.Context, p nemesis.Target, n int, m *packets.Publish,
) (acknowledged bool) {
	m.QoS = 1
	m.PacketID = 1
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	conn, err := p.DialContext(ctx, n%p.Nodes())
	if err != nil {
		return false
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	var answer packets.Packet
	for _, request := range []packets.Packet{
		&packets.Connect{ProtocolVersion: packets.V5, CleanStart: true},
		m,
	} {
		err := writePacket(conn, request)
		if err == nil {
			answer, err = packets.Read(conn, packets.V5, 1<<16)
		}
		if err != nil {
			return false
		}
	}
	ack, ok := answer.(*packets.PubAck)
	return ok && !ack.ReasonCode.IsError()
}
