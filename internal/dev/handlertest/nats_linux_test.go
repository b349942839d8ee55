//go:build integration

package handlertest

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/require"
)

// runNATS embeds nats-server with a file store, and as many copies as there are nodes. The handler
// runs on the first node, and acknowledges a whole batch with its last message, which is the
// cheapest way.
func runNATS(ctx context.Context, cfg nodeConfig, handle func(readings int)) error {
	o := &server.Options{
		ServerName: fmt.Sprint("n", cfg.Number), Host: "127.0.0.1", Port: cfg.port(clientPort),
		JetStream: true, StoreDir: "data", NoSigs: true,
	}
	if cfg.nodes() > 1 {
		o.Cluster = server.ClusterOpts{Name: "c", Host: "127.0.0.1", Port: cfg.port(peerPort)}
		for node := range cfg.nodes() {
			o.Routes = append(o.Routes, &url.URL{Scheme: "nats", Host: address(cfg.Ports, node, peerPort)})
		}
	}
	s, err := server.NewServer(o)
	if err != nil {
		return err
	}
	s.Start()
	if !s.ReadyForConnections(time.Minute) {
		return errors.New("nats-server has not started")
	}
	if cfg.Number > 0 {
		return nil
	}
	conn, err := nats.Connect("", nats.InProcessServer(s))
	if err != nil {
		return err
	}
	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	for ctx.Err() == nil { // until the cluster has a leader
		if consumer, err := createConsumer(ctx, js, cfg.nodes()); err == nil {
			return consumeInBatches(consumer, handle)
		}
		time.Sleep(100 * time.Millisecond)
	}
	return ctx.Err()
}

func createConsumer(ctx context.Context, js jetstream.JetStream, copies int) (jetstream.Consumer, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	stream, err := js.CreateStream(ctx, jetstream.StreamConfig{
		Name: "readings", Subjects: []string{"devices.>"}, Storage: jetstream.FileStorage, Replicas: copies,
	})
	if err != nil {
		return nil, err
	}
	return stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{
		Durable: "readings", AckPolicy: jetstream.AckAllPolicy, MaxAckPending: 4 * batchSize,
	})
}

// These are the defaults of shoal.WithBatchSubscription.
const (
	batchSize = 500
	batchWait = 10 * time.Millisecond
)

func consumeInBatches(consumer jetstream.Consumer, handle func(readings int)) error {
	messages := make(chan jetstream.Msg, 4*batchSize)
	go func() {
		for last := range messages {
			n, due := 1, time.After(batchWait)
			for isDue := false; !isDue && n < batchSize; {
				select {
				case last = <-messages:
					n++
				case <-due:
					isDue = true
				}
			}
			handle(n)
			_ = last.Ack() // otherwise the readings come again, and the benchmark fails
		}
	}()
	_, err := consumer.Consume(func(m jetstream.Msg) { messages <- m })
	return err
}

// natsDevice publishes with the protocol of NATS.
type natsDevice struct {
	conn  net.Conn
	lines *bufio.Scanner
	inbox string
}

func dialNATS(b *testing.B, address string, number int) device {
	b.Helper()
	conn := dial(b, address)
	d := &natsDevice{conn: conn, lines: bufio.NewScanner(conn), inbox: fmt.Sprint("inbox", number)}
	_, err := fmt.Fprintf(conn, "CONNECT {\"verbose\":false}\r\nSUB %s 1\r\nPING\r\n", d.inbox)
	require.NoError(b, err)
	require.NoError(b, d.skipTo("PONG"))
	return d
}

func (d *natsDevice) publish(topics []int) error {
	var out []byte
	for _, topic := range topics {
		out = fmt.Appendf(out, "PUB devices.%d %s %d\r\n%s\r\n", topic, d.inbox, len(reading), reading)
	}
	if _, err := d.conn.Write(out); err != nil {
		return err
	}
	for range topics {
		if err := d.skipTo("{"); err != nil {
			return err
		}
		if strings.Contains(d.lines.Text(), `"error"`) {
			return fmt.Errorf("JetStream has answered %s", d.lines.Text())
		}
	}
	return nil
}

// skipTo reads up to a line with a prefix, and answers each PING before it.
func (d *natsDevice) skipTo(prefix string) error {
	for d.lines.Scan() {
		if strings.HasPrefix(d.lines.Text(), prefix) {
			return nil
		}
		if d.lines.Text() == "PING" {
			_, _ = fmt.Fprint(d.conn, "PONG\r\n") // the next read fails too
		}
	}
	return cmp.Or(d.lines.Err(), net.ErrClosed)
}
