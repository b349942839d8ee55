//go:build integration

package handlertest

import (
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/internal/testkit/wire"
	"github.com/shoalmq/shoal/storage/disk"
)

func runShoal(ctx context.Context, cfg nodeConfig, handle func(readings int)) error {
	filters := []string{"devices/#"}
	subscription := shoal.WithBatchSubscription("readings", filters, func(_ context.Context, batch []shoal.Message) error {
		handle(len(batch))
		return nil
	})
	if cfg.Handler == "calls" {
		subscription = shoal.WithSubscription("readings", filters, func(context.Context, shoal.Message) error {
			handle(1)
			return nil
		}, shoal.ConcurrentByTopic(64))
	}
	place := shoal.WithStorage(disk.Open("data"))
	if cfg.nodes() > 1 {
		c := cluster.Config{
			Name: fmt.Sprint("n", cfg.Number), BindIP: "127.0.0.1", Dir: "data", ExpectNodes: cfg.nodes(),
			GossipPort: cfg.port(gossipPort), RaftPort: cfg.port(raftPort), PeerPort: cfg.port(peerPort),
		}
		for node := range cfg.nodes() {
			c.Join = append(c.Join, address(cfg.Ports, node, gossipPort))
		}
		place = shoal.WithCluster(cluster.New(c))
	}
	b, err := shoal.New(subscription, place, shoal.WithAnonymous(),
		shoal.WithListen("tcp://"+address(cfg.Ports, cfg.Number, clientPort)))
	if err != nil {
		return err
	}
	if err := b.Start(ctx); err != nil {
		return err
	}
	return b.Ready(ctx)
}

// mqttDevice publishes with QoS 1 and MQTT 3.1.1, whose CONNACK and PUBACK have ackBytes.
type mqttDevice struct {
	conn net.Conn
	buf  []byte
}

const ackBytes = 4

var reading = make([]byte, readingBytes)

func dialMQTT(b *testing.B, address string, number int) device {
	b.Helper()
	d := &mqttDevice{conn: dial(b, address)}
	d.buf = wire.AppendConnect(nil, &wire.Connect{Version: wire.V4, ClientID: fmt.Sprint("device", number)})
	require.NoError(b, d.exchange(1))
	require.Zero(b, d.buf[ackBytes-1], "the return code")
	return d
}

func (d *mqttDevice) publish(topics []int) error {
	d.buf = d.buf[:0]
	for i, topic := range topics {
		d.buf = wire.AppendPublish(d.buf, wire.V4, "devices/"+strconv.Itoa(topic), 1, false, uint16(i+1), reading)
	}
	return d.exchange(len(topics))
}

// exchange writes the buffer, and reads the answers into it.
func (d *mqttDevice) exchange(answers int) error {
	if _, err := d.conn.Write(d.buf); err != nil {
		return err
	}
	_, err := io.ReadFull(d.conn, d.buf[:answers*ackBytes])
	return err
}
