//go:build integration

package processtest

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// Each acknowledged message becomes one row with its true time, although the table refuses
// everything for a while, one message in a thousand is bad, and the node with the bridge is killed.
// The quick form has a single broker.
func TestRowsOutlastRefusals(t *testing.T) {
	longtest.Only(t, "it waits for many retries in real time")
	t.Parallel()
	n, refusing := longtest.Or(t, 2000, 100_000), longtest.Or(t, 0, time.Minute)
	url := "postgres://postgres@" + testservers.Postgres(t).Addr() + "/postgres"
	conn, err := pgx.Connect(t.Context(), url)
	require.NoError(t, err)
	defer func() { _ = conn.Close(t.Context()) }()
	exec := func(statement string) {
		_, err := conn.Exec(t.Context(), statement)
		require.NoError(t, err)
	}
	rows := func() (count int) {
		require.NoError(t, conn.QueryRow(t.Context(), "SELECT count(*) FROM mqtt_messages").Scan(&count))
		return count
	}
	await := func(what string, holds func() bool) {
		t.Helper()
		began := time.Now()
		for !holds() {
			require.Less(t, time.Since(began), 5*time.Minute, what)
			time.Sleep(50 * time.Millisecond)
		}
		t.Log(what, "after", time.Since(began))
	}
	exec("CREATE TABLE mqtt_messages (time timestamptz, n int CONSTRAINT bad CHECK (n % 1000 <> 7))")
	conf := write(t, "shoal.yml", `
mqtt: {sources: [anonymous]}
bridges:
  db: {type: postgres, url: "`+url+`", filters: [sensors/#], columns: [{name: n, value: json.n}]}`)
	var nodes []*server
	if longtest.Enabled(t) {
		nodes, _ = startNodes(t, conf)
	} else {
		nodes = append(nodes, start(t, "-conf", conf))
	}
	active := -1
	await("the bridge has subscribed", func() bool {
		active = slices.IndexFunc(nodes, func(s *server) bool {
			return strings.Contains(strings.Join(s.Lines(), "\n"), "has taken over its session")
		})
		return active >= 0
	})

	sent, acknowledged := make([]time.Time, n+1), make([]time.Time, n+1)
	p := &programtest.Publishers{
		Clients: 12, QoS: 2, Allowed: new(atomic.Int64),
		Observe: func(number int64, since time.Time) {
			sent[number] = since
			acknowledged[number] = time.Now()
		},
	}
	for _, s := range nodes {
		p.Ports = append(p.Ports, s.tcp)
	}
	ctx, cancel := context.WithCancel(t.Context())
	published := make(chan struct{})
	go func() {
		defer close(published)
		p.Run(ctx, n)
	}()
	defer func() { cancel(); <-published }()
	// publish lets the messages up to a tenth go, evenly over some time.
	publish := func(tenth int, over time.Duration) {
		from, to := p.Allowed.Load(), int64(n*tenth/10)
		for step := range int64(100) {
			p.Allowed.Store(from + (to-from)*(step+1)/100)
			time.Sleep(over / 100)
		}
	}
	publish(2, 0)
	await("the first rows are there", func() bool { return rows() >= n/10 })
	exec("ALTER TABLE mqtt_messages ADD CONSTRAINT closed CHECK (false) NOT VALID")
	publish(5, refusing/2)
	await("the table has refused rows", func() bool { return lettersIn(nodes[active]).Count > n/50 })
	nodes[active].Kill()
	nodes[active].Process = shoal.Start(t, nodes[active].args...)
	nodes[active].Await(t, started)
	publish(8, refusing/2)
	exec("ALTER TABLE mqtt_messages DROP CONSTRAINT closed")
	publish(10, 0)
	await("all is acknowledged", func() bool { return p.Acknowledged.Load() == int64(n) })
	<-published

	bad := n / 1000
	asked := nodes[(active+1)%len(nodes)]
	await("the good ones are rows", func() bool { return rows() >= n-bad })
	await("only the bad ones are left", func() bool { return lettersIn(asked).Count == bad })
	var list struct{ Items []adminapi.DeadLetter }
	require.NoError(t, json.Unmarshal(
		[]byte(asked.request(http.StatusOK, "GET /api/v2/dead-letters?bridge=db&payloads=true&limit=1000", "")), &list))
	require.Len(t, list.Items, bad)
	for _, l := range list.Items {
		require.Regexp(t, `^\{"n":(\d+00)?7,`, l.UTF8)
	}
	exec("ALTER TABLE mqtt_messages DROP CONSTRAINT bad")
	asked.request(http.StatusOK, "POST /api/v2/dead-letters/resend", `{"bridge":"db","all":true}`)
	await("no dead letter is left", func() bool { return lettersIn(asked).Count == 0 })

	found, _ := conn.Query(t.Context(), "SELECT n, time FROM mqtt_messages ORDER BY n")
	var number, count int
	var at time.Time
	// Times of arrival have steps of 4 ms. The common time of a cluster may also be off by the delay
	// between its nodes.
	leeway := longtest.Or(t, 10*time.Millisecond, time.Second)
	_, err = pgx.ForEachRow(found, []any{&number, &at}, func() error {
		count++
		if number != count {
			return fmt.Errorf("row %d has the number %d", count, number)
		}
		if at.Before(sent[number].Add(-leeway)) || at.After(acknowledged[number].Add(leeway)) {
			return fmt.Errorf("row %d has the time %v, but was sent from %v to %v", number, at,
				sent[number], acknowledged[number])
		}
		return nil
	})
	require.NoError(t, err)
	require.Equal(t, n, count)
	require.Zero(t, lettersIn(asked).Dropped)
}

func lettersIn(s *server) (counts adminapi.DeadLetterCounts) {
	text := s.request(http.StatusOK, "GET /api/v2/dead-letters/count?bridge=db", "")
	require.NoError(s.t, json.Unmarshal([]byte(text), &counts))
	return counts
}

func TestStatusTellsRefusalsFromDrops(t *testing.T) {
	t.Parallel()
	s := start(t, "-conf", write(t, "shoal.yml",
		"mqtt: {sources: [anonymous]}\nlimits: {total: {retained-bytes: 5}}\n"))
	s.Await(t, started)
	conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", s.tcp))
	require.NoError(t, err)
	c := mqtttest.New(t, conn, packets.V5)
	c.Connect(&packets.Connect{ClientID: "c"})
	for range 17 {
		require.True(t, c.PublishRetained(1, "t", "too large").IsError())
	}
	require.NotContains(t, s.ctl(0, "status"), "Dropped")
	c.PublishRetained(0, "t", "too large")
	c.Quiesce()
	require.Regexp(t, `Dropped +1 for broker_full\nRefused +17 for broker_full`, s.ctl(0, "status"))
}
