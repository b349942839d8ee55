//go:build integration

package postgres_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/bridge/postgres"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

func TestMain(m *testing.M) {
	longtest.OverlapWaits()
	leaktest.Main(m)
}

// database is a schema of its own on a server.
type database struct {
	*testservers.Server
	dsn string
}

func newDatabase(t *testing.T, s *testservers.Server) *database {
	schema := strings.ToLower(strings.ReplaceAll(t.Name(), "/", "_"))
	d := &database{s, fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres search_path=%s", s.Port(),
		schema)}
	d.exec(t, "CREATE SCHEMA "+schema)
	return d
}

func (d *database) with(t testing.TB, fn func(conn *pgx.Conn) error) error {
	conn, err := pgx.Connect(t.Context(), d.dsn)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(t.Context()) }()
	return fn(conn)
}

func (d *database) exec(t testing.TB, statements string) {
	t.Helper()
	require.NoError(t, d.with(t, func(conn *pgx.Conn) error {
		return conn.PgConn().Exec(t.Context(), statements).Close()
	}))
}

// texts returns the result of a query with one column, or nil after an error.
func (d *database) texts(t testing.TB, query string) (list []string) {
	_ = d.with(t, func(conn *pgx.Conn) (err error) {
		rows, _ := conn.Query(t.Context(), query)
		list, err = pgx.CollectRows(rows, pgx.RowTo[string])
		return err
	})
	return list
}

func (d *database) config() postgres.Config {
	return postgres.Config{DSN: d.dsn, Filters: []string{"out/#"}}
}

func publish(t *testing.T, b *shoal.Broker, topic string, payloads ...string) {
	t.Helper()
	for _, payload := range payloads {
		require.NoError(t, b.Publish(t.Context(),
			shoal.Message{TopicName: topic, Payload: []byte(payload), QoS: 1}))
	}
}

func awaitWritten(t *testing.T, b *shoal.Broker) {
	t.Helper()
	bridgetest.Eventually(t, "all is acknowledged", func() bool { return b.Bridges()[0].Queued == 0 })
}

// journal is a log that can be searched.
type journal struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (j *journal) Write(p []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(p)
}

func (j *journal) option() shoal.Option {
	return shoal.WithLogger(slog.New(slog.NewTextHandler(j, nil)))
}

func (j *journal) await(t *testing.T, text string) {
	t.Helper()
	bridgetest.Eventually(t, "the log has "+text, func() bool {
		j.mu.Lock()
		defer j.mu.Unlock()
		return strings.Contains(j.text.String(), text)
	})
}

func (d *database) far() bridgetest.Far {
	return bridgetest.Far{
		Bridge: func(testing.TB) shoal.Bridge {
			cfg := d.config()
			cfg.Timeout = 1500 * time.Millisecond // for Slow
			return postgres.New(cfg)
		},
		Arrived: func(t testing.TB) []string {
			return d.texts(t, "SELECT convert_from(payload, 'UTF8') FROM mqtt_messages ORDER BY n")
		},
		Away: func(testing.TB) { d.Kill() }, Back: func(testing.TB) { d.Start() },
		Refuse: func(t testing.TB, prefix string) func() {
			d.trigger(t, "IF starts_with(convert_from(NEW.payload, 'UTF8'), '"+prefix+"') THEN RAISE 'no'; END IF;")
			return func() { d.exec(t, "DROP FUNCTION picky CASCADE") }
		},
		Slow: func(t testing.TB) { d.trigger(t, "PERFORM pg_sleep(0.02);") },
	}
}

// trigger runs statements before each row.
func (d *database) trigger(t testing.TB, statements string) {
	d.exec(t, `CREATE FUNCTION picky() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN `+statements+` RETURN NEW; END $$;
		CREATE TRIGGER picky BEFORE INSERT ON mqtt_messages FOR EACH ROW EXECUTE FUNCTION picky()`)
}

const numbered = "CREATE TABLE mqtt_messages (n serial, payload bytea)"

func TestSuite(t *testing.T) {
	longtest.Only(t, "it kills the database several times")
	s := testservers.Postgres(t)
	bridgetest.Run(t, func(t *testing.T) bridgetest.Far {
		d := newDatabase(t, s)
		d.exec(t, numbered)
		return d.far()
	})
	t.Run("Cluster", func(t *testing.T) {
		d := newDatabase(t, s)
		d.exec(t, numbered)
		bridgetest.RunCluster(t, d.far())
		require.Len(t, d.far().Arrived(t), 300, "no second row after the failover")
	})
}

func TestWithServer(t *testing.T) {
	t.Parallel()
	s := testservers.Postgres(t)
	for name, run := range map[string]func(*testing.T, *database){
		"Exact": exactValues, "Remedies": remedies,
		"Standard": standardColumns, "Expressions": expressions, "Refused": refusedRows,
		"Repeated": repeatedBatch, "Existing": existingTable, "Privileges": privileges,
		"Waiting": waitingBeyondTheLimitsOfClients, "Grafana": grafana, "Tenants": allTenants,
		"Keys": keyedMessages, "Replay": replayIntoNewTables, "Upgrade": keysOfRelease11,
	} {
		t.Run(name, func(t *testing.T) { run(t, newDatabase(t, s)) })
	}
	for name, change := range longtest.Cases(t, changes, "partition", "type") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			change.run(t, newDatabase(t, s))
		})
	}
	t.Run("Internal", func(t *testing.T) { internalError(t, newDatabase(t, s)) })
}

func standardColumns(t *testing.T, d *database) {
	cfg := d.config()
	cfg.Table = `Odd "table"; --`
	b := bridgetest.Start(t, postgres.New(cfg))
	const topic = "out/'); DROP TABLE x;\t\\N\n\\.\r"
	before := time.Now().Add(-10 * time.Millisecond)
	require.NoError(t, b.Publish(t.Context(), shoal.Message{
		TopicName: topic, Payload: []byte("\x00\xff\n\\.\n"), QoS: 2, Retain: true,
		Properties: packets.Properties{
			CorrelationData: []byte{0}, UserProperties: []packets.UserProperty{{Key: `"\`, Value: "\n"}},
		},
	}))
	publish(t, b, "out/empty", "")
	awaitWritten(t, b)
	const from = ` FROM "Odd ""table""; --" ORDER BY qos DESC`
	require.Equal(t, []string{topic, "out/empty"}, d.texts(t, "SELECT topic"+from))
	require.Equal(t, []string{
		`2 t \x00ff0a5c2e0a {"user": {"\"\\": "\n"}, "correlationData": "AA=="}`, `1 f \x`,
	}, d.texts(t, "SELECT concat_ws(' ', qos, retain, payload, properties)"+from))
	require.Equal(t, []string{"true", "true"}, d.texts(t, fmt.Sprintf(
		"SELECT (id IS NOT NULL AND time BETWEEN '%s' AND now())::text", before.Format(time.RFC3339Nano))+from))
}

func expressions(t *testing.T, d *database) {
	cfg := d.config()
	cfg.Columns = []postgres.Column{
		{Name: "time", Value: "fromUnixMilli(json.at)"},
		{Name: "payload", Type: "jsonb", Value: "payload"},
		{Name: `the "sensor"`, Value: "levels[1]"},
		{Name: "value", Type: "numeric(10, 2)", Value: "json.value"},
		{Name: "serial", Type: "bigint", Value: "json.serial"},
		{Name: "tags", Type: "text[]", Value: "json.tags"},
		{Name: "note", Type: "jsonb", Value: "json.note"},
	}
	b := bridgetest.Start(t, postgres.New(cfg))
	publish(t, b, "out/a", `{"at": 1500, "value": 21.5, "serial": 1234567, "tags": ["a,\"}", null], "note": "x"}`,
		`{"at": 2500}`)
	awaitWritten(t, b)
	require.Equal(t, []string{`1.500000 1500 a 21.50 1234567 {"a,\"}",NULL} "x"`, "2.500000 2500 a"},
		d.texts(t, `SELECT concat_ws(' ', extract(epoch FROM time)::numeric(9, 6), payload->'at',
			"the ""sensor""", value, serial, tags, note) FROM mqtt_messages ORDER BY time`))
}

func allTenants(t *testing.T, d *database) {
	d.exec(t, "CREATE TABLE mqtt_messages (topic text)")
	cfg := d.config()
	cfg.AllTenants = true
	cfg.Columns = []postgres.Column{{Name: "sensor", Value: "levels[1]"}}
	b := bridgetest.Start(t, postgres.New(cfg))
	for _, topic := range []string{"out/a", "$shoal/tenant/acme/out/b", "$shoal/tenant/acme/other"} {
		publish(t, b, topic, "1")
	}
	awaitWritten(t, b)
	require.Equal(t, []string{"none out/a a", "acme out/b b"},
		d.texts(t, "SELECT concat_ws(' ', coalesce(tenant, 'none'), topic, sensor) FROM mqtt_messages ORDER BY topic"))
}

func refusedRows(t *testing.T, d *database) {
	d.exec(t, `CREATE TABLE known (n int PRIMARY KEY); INSERT INTO known VALUES (1), (2), (3), (13), (-1);
		CREATE TABLE mqtt_messages (note text,
			n int CHECK (n > 0) REFERENCES known DEFERRABLE INITIALLY DEFERRED);
		CREATE FUNCTION odd() RETURNS trigger LANGUAGE plpgsql AS
			$$ BEGIN IF NEW.n = 13 THEN RAISE 'unlucky' USING ERRCODE = 'ZZ001'; END IF; RETURN NEW; END $$;
		CREATE TRIGGER odd BEFORE INSERT ON mqtt_messages FOR EACH ROW EXECUTE FUNCTION odd()`)
	cfg := d.config()
	cfg.Columns = []postgres.Column{{Name: "n", Value: "json.n"}, {Name: "note", Value: "json.note"}}
	b := bridgetest.Start(t, postgres.New(cfg))
	letters, err := b.Subscribe(t.Context(), []string{"$dead-letter/bridge/postgres"},
		shoal.SubscribeOptions{QoS: 1})
	require.NoError(t, err)
	refused := [][2]string{
		{`{"n": "x"}`, "22P02"},
		{`{"n": -1}`, "23514"},
		{`{"n": 4}`, "23503"},
		{`{"n": 13}`, "unlucky"},
		{"\xff", "column n: the payload is not JSON"},
		{`{"note": "\u0000"}`, "column note: the value has"},
	}
	publish(t, b, "out/a", `{"n": 1}`)
	for _, r := range refused {
		publish(t, b, "out/a", r[0], `{"n": 2}`)
	}
	awaitWritten(t, b)
	require.Equal(t, []string{"13"}, d.texts(t, "SELECT sum(n)::text FROM mqtt_messages"))
	reasons := make(map[string]string)
	for range refused {
		m, err := letters.Next(t.Context())
		require.NoError(t, err)
		var l delivery.Letter
		require.NoError(t, json.Unmarshal(m.Payload, &l))
		reasons[string(l.Message.Payload)] = l.Reason
	}
	for _, r := range refused {
		require.Contains(t, reasons[r[0]], r[1])
	}
	require.Equal(t, len(refused), b.Bridges()[0].DeadLetters)
}

// A broker that is killed before it has stored its acknowledgements is like one that starts from a
// copy of its earlier data. Here two of them write the same batch at the same time, to a table that
// is partitioned by time, and whose times differ.
func repeatedBatch(t *testing.T, d *database) {
	d.exec(t, `CREATE TABLE mqtt_messages (time timestamptz, payload text) PARTITION BY RANGE (time);
		CREATE TABLE everything PARTITION OF mqtt_messages DEFAULT`)
	away := d.config()
	store := memory.New()
	away.DSN += " dbname=none"
	b := bridgetest.Start(t, postgres.New(away), shoal.WithStorage(store))
	for i := range 200 {
		publish(t, b, "out/a", fmt.Sprint(i))
	}
	var backup bytes.Buffer
	_, err := b.Backup(t.Context(), &backup, shoal.BackupOptions{})
	require.NoError(t, err)
	bridgetest.Stop(t, b)
	other, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous())
	require.NoError(t, err)
	require.NoError(t, other.Start(t.Context()))
	defer bridgetest.Stop(t, other)
	_, err = other.Restore(t.Context(), &backup, shoal.BackupOptions{})
	require.NoError(t, err)

	cfg := d.config()
	cfg.Columns = []postgres.Column{{Name: "time", Value: "now()"}}
	require.NoError(t, other.AddBridge(postgres.New(cfg)))
	b = bridgetest.Start(t, postgres.New(cfg), shoal.WithStorage(store))
	for _, b := range []*shoal.Broker{b, other} {
		bridgetest.Eventually(t, "all is delivered", func() bool { return b.Bridges()[0].Delivered == 200 })
		awaitWritten(t, b)
	}
	const counts = "SELECT count(*) || ' ' || count(DISTINCT payload) FROM mqtt_messages"
	require.Equal(t, []string{"200 200"}, d.texts(t, counts))
	publish(t, b, "out/a", "0") // the same contents are another message
	awaitWritten(t, b)
	require.Equal(t, []string{"201 200"}, d.texts(t, counts))

	d.exec(t, `UPDATE shoal_keys SET time = now() - interval '9 days'
		WHERE block <> (SELECT block FROM shoal_keys WHERE bridge = 'postgres' LIMIT 1)`)
	require.NoError(t, d.with(t, func(c *pgx.Conn) error { return postgres.Prune(t.Context(), c, "postgres") }))
	require.Equal(t, []string{"1"}, d.texts(t, "SELECT count(*)::text FROM shoal_keys WHERE bridge = 'postgres'"))
}

// everybody accepts each client under its user name.
type everybody struct{}

func (everybody) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.UserName}, nil
}

// A message with a key becomes one row, even if its repeat comes after an outage of a week.
func keyedMessages(t *testing.T, d *database) {
	b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAuthenticator(everybody{}),
		shoal.WithBridge(postgres.New(d.config())))
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	defer bridgetest.Stop(t, b)
	conn, err := b.Dial(t.Context())
	require.NoError(t, err)
	c := mqtttest.New(t, conn, packets.V5)
	c.Connect(&packets.Connect{ClientID: "dev", UserName: packets.Some("anna")})
	send := func(keys ...string) {
		for _, key := range keys {
			p := &packets.Publish{TopicName: "out/a", Payload: []byte("21"), QoS: 1}
			p.Properties.UserProperties = []packets.UserProperty{
				{Key: "shoal-key", Value: key}, {Key: "shoal-time", Value: "2026-05-04T09:30:00Z"},
			}
			c.PublishWith(p)
		}
		awaitWritten(t, b)
	}
	send("1", "1", "2")
	d.exec(t, "UPDATE shoal_keys SET time = now() - interval '7 days 12 hours'")
	require.NoError(t, d.with(t, func(c *pgx.Conn) error { return postgres.Prune(t.Context(), c, "postgres") }))
	send("2")
	publish(t, b, "out/b", "")
	awaitWritten(t, b)
	require.Equal(t, []string{"anna t f", "anna t f", "f t"}, d.texts(t, `SELECT concat_ws(' ', user_name,
		created = '2026-05-04T09:30:00Z', created = time) FROM mqtt_messages ORDER BY topic`))
}

// BenchmarkRows writes messages with the broker's own IDs, and with IDs that are derived from keys.
func BenchmarkRows(b *testing.B) {
	s := testservers.Postgres(b)
	for _, kind := range []string{"plain", "key", "key and time"} {
		b.Run(kind, func(b *testing.B) {
			d := &database{s, fmt.Sprintf("host=127.0.0.1 port=%d user=postgres", s.Port())}
			d.exec(b, "DROP TABLE IF EXISTS mqtt_messages, shoal_keys")
			broker := bridgetest.Start(b, postgres.New(d.config()), bridgetest.Wide())
			report := bridgetest.Measure(b)
			for chunk := range slices.Chunk(make([]shoal.Message, b.N), 1000) {
				for i := range chunk {
					chunk[i] = shoal.Message{TopicName: "out/a", Payload: make([]byte, 100), QoS: 1}
					chunk[i].Properties.UserProperties = []packets.UserProperty{
						{Key: "shoal-key", Value: rand.Text()},
						{Key: "shoal-time", Value: fmt.Sprint(time.Now().UnixMilli())},
					}[:map[string]int{"key": 1, "key and time": 2}[kind]]
				}
				require.NoError(b, errors.Join(broker.PublishBatch(b.Context(), chunk)...))
			}
			for broker.Bridges()[0].Queued > 0 {
				time.Sleep(time.Millisecond)
			}
			report()
			size, err := strconv.Atoi(d.texts(b, "SELECT pg_total_relation_size('shoal_keys')::text")[0])
			require.NoError(b, err)
			b.ReportMetric(float64(size)/float64(b.N), "key-bytes/message")
		})
	}
}

// A table keeps its own columns, gets a configured one, and is created again when it is dropped.
func existingTable(t *testing.T, d *database) {
	d.exec(t, "CREATE TABLE mqtt_messages (id serial, time bigint, topic varchar(20), payload text)")
	cfg := d.config()
	cfg.Columns = []postgres.Column{{Name: "size", Type: "int", Value: "len(payload)"}}
	b := bridgetest.Start(t, postgres.New(cfg))
	publish(t, b, "out/a", `a\b`)
	awaitWritten(t, b)
	require.Equal(t, []string{`1 out/a a\b 3`},
		d.texts(t, "SELECT concat_ws(' ', id, time, topic, payload, size) FROM mqtt_messages"))
	d.exec(t, "DROP TABLE mqtt_messages")
	publish(t, b, "out/b", "")
	awaitWritten(t, b)
	require.Equal(t, []string{"out/b"}, d.texts(t, "SELECT topic FROM mqtt_messages"))
}

// Missing privileges lose no message, and the log says what to do.
func privileges(t *testing.T, d *database) {
	schema := d.texts(t, "SELECT current_schema()::text")[0]
	d.exec(t, numbered+"; CREATE USER writer; GRANT USAGE ON SCHEMA "+schema+" TO writer")
	cfg := d.config()
	log := new(journal)
	cfg.DSN += " user=writer"
	b := bridgetest.Start(t, postgres.New(cfg), log.option())
	publish(t, b, "out/a", "waits")
	log.await(t, "or run: CREATE TABLE IF NOT EXISTS")
	d.exec(t, "GRANT CREATE ON SCHEMA "+schema+" TO writer")
	log.await(t, "permission denied for table mqtt_messages")
	d.exec(t, "GRANT INSERT ON mqtt_messages TO writer; GRANT USAGE ON mqtt_messages_n_seq TO writer")
	awaitWritten(t, b)
	require.Equal(t, []string{"waits"}, d.far().Arrived(t))
}

// Messages wait beyond the limits of a client's queue, and keep the time of their arrival.
func waitingBeyondTheLimitsOfClients(t *testing.T, d *database) {
	cfg := d.config()
	cfg.Table = "later.readings"
	b := bridgetest.Start(t, postgres.New(cfg), shoal.WithLimits(shoal.Limits{
		InFlight: 10, QueuedMessages: 10, WhenFull: shoal.QueueDropNewest,
	}))
	for range 100 {
		publish(t, b, "out/a", "")
	}
	published := time.Now()
	d.exec(t, "CREATE SCHEMA later")
	awaitWritten(t, b)
	require.Equal(t, []string{"100"}, d.texts(t, "SELECT count(*)::text FROM later.readings WHERE time <= '"+
		published.Format(time.RFC3339Nano)+"'"))
}

// The queries of the example dashboard work, with its macros written out.
func grafana(t *testing.T, d *database) {
	cfg := d.config()
	cfg.Table = "readings"
	cfg.Columns = []postgres.Column{
		{Name: "sensor", Value: "levels[1]"}, {Name: "celsius", Type: "double precision", Value: "json.value"},
	}
	b := bridgetest.Start(t, postgres.New(cfg))
	publish(t, b, "out/hall", `{"value": 21.5}`)
	awaitWritten(t, b)
	text, err := os.ReadFile("../../examples/deploy/readings/dashboard.json")
	require.NoError(t, err)
	var dashboard struct {
		Panels []struct{ Targets []struct{ RawSQL string } }
	}
	require.NoError(t, json.Unmarshal(text, &dashboard))
	require.NotEmpty(t, dashboard.Panels)
	macros := strings.NewReplacer("$__timeFilter(time)", "time > now() - interval '1 hour'",
		"$__timeGroupAlias(time, $__interval)", `floor(extract(epoch from time)/60)*60 AS "time"`)
	for _, p := range dashboard.Panels {
		rows := d.texts(t, "SELECT q::text FROM ("+macros.Replace(p.Targets[0].RawSQL)+") q")
		require.Len(t, rows, 1, p.Targets[0].RawSQL)
		require.Contains(t, rows[0], "hall,21.5")
	}
}

// change is a table that refuses all rows for a while.
type change struct{ create, damage, mend string }

var changes = map[string]change{
	"partition": { // while another partition takes rows
		create: `CREATE TABLE mqtt_messages (topic text, payload text) PARTITION BY LIST (topic);
			CREATE TABLE other PARTITION OF mqtt_messages FOR VALUES IN ('out/other')`,
		damage: "SELECT",
		mend:   "CREATE TABLE late PARTITION OF mqtt_messages FOR VALUES IN ('out/a')",
	},
	"not null": {
		create: "CREATE TABLE mqtt_messages (topic text, payload text)",
		damage: "ALTER TABLE mqtt_messages ADD site text DEFAULT '' NOT NULL; ALTER TABLE mqtt_messages ALTER site DROP DEFAULT",
		mend:   "ALTER TABLE mqtt_messages ALTER site SET DEFAULT ''",
	},
	"type": { // the bridge must notice that it no longer writes bytes
		create: "CREATE TABLE mqtt_messages (topic text, payload bytea)",
		damage: "ALTER TABLE mqtt_messages ALTER payload TYPE boolean USING true",
		mend:   "ALTER TABLE mqtt_messages ALTER payload TYPE int USING 0",
	},
}

func (c change) run(t *testing.T, d *database) {
	d.exec(t, c.create)
	b := bridgetest.Start(t, postgres.New(d.config()))
	publish(t, b, "out/other", "0")
	awaitWritten(t, b)
	d.exec(t, c.damage)
	for i := range 100 {
		publish(t, b, "out/a", fmt.Sprint(i+2))
	}
	publish(t, b, "out/other", "102")
	awaitWritten(t, b)
	require.GreaterOrEqual(t, b.Bridges()[0].DeadLetters, 100)
	if longtest.Enabled(t) {
		time.Sleep(5 * time.Second) // so that the letters are refused again
	}
	d.exec(t, c.mend)
	bridgetest.Eventually(t, "the letters are written", func() bool { return b.Bridges()[0].DeadLetters == 0 })
	require.Equal(t, []string{"102 5252"},
		d.texts(t, "SELECT count(*) || ' ' || sum(payload::int) FROM mqtt_messages"))
}

// Some types, such as hstore, report a bad value as an internal error of the server.
func internalError(t *testing.T, d *database) {
	d.exec(t, numbered)
	d.trigger(t, "IF NEW.payload = 'a' THEN RAISE 'unexpected end' USING ERRCODE = 'XX000'; END IF;")
	b := bridgetest.Start(t, postgres.New(d.config()))
	publish(t, b, "out/a", "a", "b")
	awaitWritten(t, b)
	require.Equal(t, []string{"b"}, d.far().Arrived(t))
	require.Equal(t, 1, b.Bridges()[0].DeadLetters)
}

func TestMistakes(t *testing.T) {
	t.Parallel()
	const dsn = "postgres://127.0.0.1/db"
	column := func(c ...postgres.Column) postgres.Config { return postgres.Config{DSN: dsn, Columns: c} }
	for want, cfg := range map[string]postgres.Config{
		"DSN cannot be read":       {DSN: "postgres://u:hidden@127.0.0.1:port/"},
		"NAME or SCHEMA.NAME":      {DSN: dsn, Table: "a."},
		"Filters":                  {DSN: dsn, Filters: []string{"a/#/b"}},
		"belongs to the broker":    {DSN: dsn, DeadLetterTopic: "$SYS/x"},
		"from 1 to 10000":          {DSN: dsn, Batch: 20_000},
		"it needs a value":         column(postgres.Column{Name: "a"}),
		`column "a": unknown name`: column(postgres.Column{Name: "a", Value: "celsius"}),
		"is no type":               column(postgres.Column{Name: "a", Value: "1", Type: "int); DROP TABLE x; --"}),
		"write double precision":   column(postgres.Column{Name: "a", Value: "1", Type: "Double[]"}),
		"write timestamptz":        column(postgres.Column{Name: "a", Value: "1", Type: "datetime NOT NULL"}),
		"a name of its own":        column(postgres.Column{Name: "a", Value: "1"}, postgres.Column{Name: "a", Value: "2"}),
	} {
		_, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(),
			shoal.WithBridge(postgres.New(cfg)))
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "hidden")
	}
}
