//go:build integration

package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
)

// meters are devices with persistent sessions. When a connection ends, its device tries the next
// node, and repeats the readings without an acknowledgement.
type meters struct {
	t       testing.TB
	db      *pgxpool.Pool
	qos     packets.QoS
	clients []*client.Client

	published, acknowledged atomic.Int64
}

// connectMeters returns when all devices are connected.
func connectMeters(p *processes, count int, qos packets.QoS) *meters {
	t := p.t
	f, err := newFleet(t.Context(), urlOf(p.database))
	require.NoError(t, err)
	t.Cleanup(f.db.Close)
	_, err = f.db.Exec(t.Context(), `INSERT INTO devices (tenant, id, token_hash)
		SELECT 'acme', 'meter' || n, sha256('secret') FROM generate_series(0, $1) n`, count-1)
	require.NoError(t, err)
	m := &meters{t: t, db: f.db, qos: qos}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for i := range count {
		c := client.New(client.Config{Version: packets.V5, QoS2: qos == 2})
		m.clients = append(m.clients, c)
		id := fmt.Sprint("meter", i)
		running.Go(func() {
			for node := i; syncx.Sleep(t.Context(), 100*time.Millisecond); node++ {
				if conn, err := p.dial(node % 3); err == nil {
					connect := &packets.Connect{
						ProtocolVersion: packets.V5, ClientID: id, UserName: packets.Some("acme/" + id), Password: []byte("secret"),
					}
					connect.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
					_ = c.Run(t.Context(), conn, connect, nil, func() {})
				}
			}
		})
	}
	await(t, f.db, "SELECT count(*)::text FROM devices WHERE online", fmt.Sprint(count))
	return m
}

// publishWhile publishes so many readings a second while fn runs. Each has another number.
func (m *meters) publishWhile(rate int, fn func()) {
	var publishing sync.WaitGroup
	defer publishing.Wait()
	ctx, stop := context.WithCancel(m.t.Context())
	defer stop()
	publishing.Go(func() {
		for n, began := 0, time.Now(); syncx.Sleep(ctx, time.Millisecond); {
			for ; n < int(time.Since(began).Seconds()*float64(rate)); n++ {
				m.publish(n % len(m.clients))
			}
		}
	})
	fn()
}

func (m *meters) publish(device int) {
	reading := &session.Message{
		TopicName: fmt.Sprint("devices/meter", device, "/reading"), Payload: fmt.Append(nil, m.published.Add(1)), QoS: m.qos,
	}
	m.clients[device].Publish(reading, m.qos, false, func(why session.Why, _ packets.ReasonCode) {
		if why == session.Acknowledged {
			m.acknowledged.Add(1)
		}
	})
}

func (m *meters) rows() (n int64) {
	require.NoError(m.t, m.db.QueryRow(m.t.Context(), "SELECT count(*) FROM readings").Scan(&n))
	return n
}

// awaitRows waits until the database has as many rows as there are readings now.
func (m *meters) awaitRows() {
	n := m.published.Load()
	for began := time.Now(); m.acknowledged.Load() < n || m.rows() < n; time.Sleep(50 * time.Millisecond) {
		require.Less(m.t, time.Since(began), timelimit.Of(time.Minute), "%d readings have %d rows", n, m.rows())
	}
}

func (m *meters) requireOneRowEach() {
	m.awaitRows()
	await(m.t, m.db, "SELECT count(*) || ' ' || count(DISTINCT payload) FROM readings",
		fmt.Sprint(m.published.Load(), " ", m.published.Load()))
}

// replaceNodes ends and starts one node after another, while the devices publish.
func replaceNodes(t *testing.T, qos packets.QoS, end func(p *processes, node int)) {
	t.Helper()
	longtest.Only(t, "it restarts three processes under load")
	p := startProcesses(t)
	m := connectMeters(p, 100, qos)
	m.publishWhile(2000, func() {
		for node := range 3 {
			time.Sleep(2 * time.Second)
			m.awaitRows()
			end(p, node)
			time.Sleep(time.Second)
			p.start(node)
			site{dial: p.dial}.login(t, node, "probe", "wrong") // it serves when it checks a token
		}
	})
	m.requireOneRowEach()
}

func TestEachReadingOfQoS2HasOneRowThroughKills(t *testing.T) {
	replaceNodes(t, 2, (*processes).kill)
}

func TestEachReadingOfQoS1HasOneRowThroughADeploy(t *testing.T) {
	replaceNodes(t, 1, func(p *processes, node int) { p.nodes[node].Interrupt(t) })
}

// BenchmarkReadings lets 500 devices publish 10,000 readings a second, for 20 seconds. If the nodes
// keep up, the last row follows the last reading at once.
func BenchmarkReadings(b *testing.B) {
	for _, qos := range []packets.QoS{1, 2} {
		b.Run(fmt.Sprintf("qos=%d", qos), func(b *testing.B) {
			m := connectMeters(startProcesses(b), 500, qos)
			var behind time.Duration
			for b.Loop() {
				m.publishWhile(10_000, func() { time.Sleep(20 * time.Second) })
				ended := time.Now()
				m.awaitRows()
				behind = max(behind, time.Since(ended))
			}
			b.ReportMetric(float64(m.rows())/b.Elapsed().Seconds(), "rows/s")
			b.ReportMetric(behind.Seconds(), "s-behind")
			m.requireOneRowEach()
		})
	}
}
