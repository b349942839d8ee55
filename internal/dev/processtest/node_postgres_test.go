//go:build integration

package processtest

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// Each acknowledged QoS 2 message becomes exactly one row, although the database and each node are
// killed on the way. The node with the bridge is killed first. SHOAL_TEST_ROWS sets the number of
// messages.
func TestEachMessageIsOneRow(t *testing.T) {
	longtest.Only(t, "it kills three processes and a database")
	n := 30_000
	if text := os.Getenv("SHOAL_TEST_ROWS"); text != "" {
		var err error
		n, err = strconv.Atoi(text)
		require.NoError(t, err)
	}
	database := testservers.Postgres(t)
	url := "postgres://postgres@" + database.Addr() + "/postgres"
	conf := filepath.Join(t.TempDir(), "shoal.yml")
	require.NoError(t, os.WriteFile(conf, []byte(`
mqtt: {sources: [anonymous]}
bridges:
  history:
    type: postgres
    url: `+url+`
    filters: [sensors/+/temperature]
    columns: [{name: n, type: integer, value: json.n}]
`), 0o600))
	members := newMembers(t, 3, "-data-dir", t.TempDir(), "-conf", conf)
	beginTogether(members)
	startAll(t, members)
	count := func(query string) (count int) { // -1 while the database or the table is away
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		conn, err := pgx.Connect(ctx, url)
		if err != nil {
			return -1
		}
		defer func() { _ = conn.Close(ctx) }()
		if conn.QueryRow(ctx, query).Scan(&count) != nil {
			return -1
		}
		return count
	}
	await := func(what string, holds func() bool) {
		t.Helper()
		for began := time.Now(); !holds(); time.Sleep(20 * time.Millisecond) {
			require.Less(t, time.Since(began), 5*time.Minute, what)
		}
	}
	// The bridge creates the table when it has subscribed.
	await("the table exists", func() bool { return count("SELECT count(*) FROM mqtt_messages") == 0 })

	p := &programtest.Publishers{Clients: 12, QoS: 2, Allowed: new(atomic.Int64)}
	for _, m := range members {
		p.Ports = append(p.Ports, m.tcp)
	}
	ctx, cancel := context.WithCancel(t.Context())
	published := make(chan struct{})
	go func() {
		defer close(published)
		p.Run(ctx, n)
	}()
	defer func() { cancel(); <-published }()
	// Each fault starts in the middle of a tenth of the messages, and lasts until the end of it.
	during := func(tenth int, fault, repair func()) {
		p.Allowed.Store(int64(n * (tenth + 1) / 10))
		await("publishing", func() bool { return p.Acknowledged.Load() >= int64(n*(2*tenth+1)/20) })
		fault()
		p.Allowed.Add(int64(n / 10))
		await("publishing", func() bool { return p.Acknowledged.Load() >= int64(n*(tenth+1)/10) })
		repair()
	}
	for left, tenth := slices.Clone(members), 1; len(left) > 0; tenth += 2 {
		if tenth == 3 {
			during(tenth, database.Kill, database.Start)
			continue
		}
		at := max(0, slices.IndexFunc(left, func(m *member) bool {
			return strings.Contains(strings.Join(m.Lines(), "\n"), "has taken over its session")
		}))
		m := left[at]
		left = slices.Delete(left, at, at+1)
		during(tenth, m.Kill, func() { m.start(t); m.Await(t, started) })
	}
	p.Allowed.Store(int64(n))
	await("all is acknowledged", func() bool { return p.Acknowledged.Load() == int64(n) })

	// The session keeps the order, so no repetition follows the row of a last message.
	programtest.Connect(t, members[0].tcp, "last", false).Publish(1, "sensors/x/temperature", `{"n":0}`)
	await("the last row", func() bool {
		time.Sleep(200 * time.Millisecond)
		return count("SELECT count(*) FROM mqtt_messages WHERE n = 0") == 1
	})
	require.Equal(t, n, count("SELECT count(DISTINCT n) FROM mqtt_messages WHERE n > 0"))
	require.Equal(t, n, count("SELECT count(*) FROM mqtt_messages WHERE n > 0"))
}
