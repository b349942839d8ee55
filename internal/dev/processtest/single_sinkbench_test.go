//go:build integration

package processtest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dev/loadtest/procstat"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
)

// In these benchmarks, 8 clients publish readings with QoS 1 to the server, which stores its
// sessions on disk. They report the rate until the last message has arrived, and the processor time
// of the server's process for each.

// measured is a server with a file.
type measured struct {
	*programtest.Process
	port    int
	allowed *atomic.Int64 // see programtest.Publishers
}

func startMeasured(b *testing.B, conf string) *measured {
	port := programtest.FreePorts(b, 1)[0]
	dir := b.TempDir()
	path := filepath.Join(dir, "shoal.yml")
	require.NoError(b, os.WriteFile(path, fmt.Appendf(nil, `data-dir: %s
listeners: [{address: "tcp://127.0.0.1:%d", sources: [anonymous]}]
mqtt: {http: ""}
limits: {queued-messages: 10000000, queued-bytes: 1GiB}
%s`, dir, port, conf), 0o600))
	m := &measured{shoal.Start(b, "-conf", path), port, nil}
	m.Await(b, started)
	return m
}

// subscribe connects a persistent subscriber, which acknowledges a message when handle has returned.
// It returns a function that says whether all messages have come.
func (m *measured) subscribe(b *testing.B, filter string, handle func(*packets.Publish)) func() bool {
	var got atomic.Int64
	c := client.New(client.Config{Version: packets.V5, Receive: func(_ context.Context, p *packets.Publish, accepted func(error)) {
		handle(p)
		got.Add(1)
		accepted(nil)
	}})
	ctx, cancel := context.WithCancel(b.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		programtest.Stay(ctx, c, "subscriber", []int{m.port}, 0,
			[]packets.Subscription{{TopicFilter: filter, QoS: 1}}, func() {})
	})
	b.Cleanup(func() { cancel(); wg.Wait() })
	return func() bool { return got.Load() >= int64(b.N) }
}

func (m *measured) measure(b *testing.B, arrived func() bool) {
	time.Sleep(time.Second) // for the subscriber, and the end of the start
	before, err := procstat.CPU(m.PID())
	require.NoError(b, err)
	began := time.Now()
	(&programtest.Publishers{Ports: []int{m.port}, Clients: 8, QoS: 1, Allowed: m.allowed}).
		Run(b.Context(), b.N)
	for !arrived() {
		require.Less(b, time.Since(began), 5*time.Minute)
		time.Sleep(10 * time.Millisecond)
	}
	b.ReportMetric(float64(b.N)/time.Since(began).Seconds(), "messages/s")
	after, err := procstat.CPU(m.PID())
	require.NoError(b, err)
	b.ReportMetric(float64((after-before).Microseconds())/float64(b.N), "cpu-µs/message")
	b.ReportMetric(0, "ns/op")
}

// Unless a backlog is wanted, the publishers stay at most 3,000 messages ahead of the subscriber. They
// would otherwise outrun a rule, and the disk would take most of the time.
func BenchmarkRules(b *testing.B) {
	var others strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&others, "  - {name: r%d, filters: [sensors/+/other%[1]d], if: json.value > 1, actions: [{topic: x}]}\n", i)
	}
	// This includes the delivery of the result to the subscriber.
	const republish = `rules:
  - {name: r, filters: [sensors/+/temperature], actions: [{topic: "out/{levels[1]}", payload: json.value}]}`
	for _, tc := range []struct{ name, conf, filter string }{
		{"subscriber", "", "sensors/#"},
		{"1000 other rules", "rules:\n" + others.String(), "sensors/#"},
		{"republished", republish, "out/#"},
		{"backlog", republish, "out/#"},
	} {
		b.Run(tc.name, func(b *testing.B) {
			m := startMeasured(b, tc.conf)
			allowed := new(atomic.Int64)
			allowed.Store(3000)
			if tc.name != "backlog" {
				m.allowed = allowed
			}
			m.measure(b, m.subscribe(b, tc.filter, func(*packets.Publish) { allowed.Add(1) }))
		})
	}
}

// The database waits for its disk at each commit, as it does by default.
func BenchmarkPostgres(b *testing.B) {
	database := testservers.DurablePostgres(b)
	url := "postgres://postgres@" + database.Addr() + "/postgres"
	conn, err := pgx.Connect(b.Context(), url)
	require.NoError(b, err)
	defer func() { _ = conn.Close(b.Context()) }()
	exec := func(b *testing.B, statement string, args ...any) {
		if _, err := conn.Exec(b.Context(), statement, args...); err != nil {
			b.Error(err)
		}
	}
	b.Run("bridge", func(b *testing.B) {
		exec(b, "DROP TABLE IF EXISTS mqtt_messages")
		m := startMeasured(b, "bridges: {db: {type: postgres, filters: [sensors/#], url: '"+url+"'}}")
		m.measure(b, func() bool {
			var n int
			time.Sleep(50 * time.Millisecond) // counting takes the database's time
			return conn.QueryRow(b.Context(), "SELECT count(*) FROM mqtt_messages").Scan(&n) == nil && n == b.N
		})
	})
	b.Run("inserting client", func(b *testing.B) {
		exec(b, `DROP TABLE IF EXISTS inserted; CREATE TABLE inserted
			(time timestamptz, topic text, qos smallint, payload bytea); CREATE INDEX ON inserted (time)`)
		m := startMeasured(b, "")
		m.measure(b, m.subscribe(b, "sensors/#", func(p *packets.Publish) {
			exec(b, "INSERT INTO inserted VALUES (now(), $1, $2, $3)", p.TopicName, int16(p.QoS), p.Payload)
		}))
	})
}
