//go:build integration

package postgres_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/bridge/postgres"
)

// A value reaches its column as it is, or makes a dead letter.
func exactValues(t *testing.T, d *database) {
	const sim = "89490200001234567891"
	cfg := d.config()
	cfg.Columns = []postgres.Column{
		{Name: "payload", Type: "jsonb", Value: "payload"},
		{Name: "t", Value: "json.v"},
		{Name: "n", Type: "numeric", Value: "json.v"},
		{Name: "j", Type: "jsonb", Value: "json.list"},
		{Name: "a", Type: "numeric[]", Value: "json.list"},
		{Name: "f4", Type: "real", Value: "json.f4"},
		{Name: "f8", Type: "double precision", Value: "json.f8"},
		{Name: "fs", Type: "float8[]", Value: "json.fs"},
		{Name: "at", Type: "timestamptz", Value: "json.at"},
	}
	b := bridgetest.Start(t, postgres.New(cfg))
	letters, err := b.Subscribe(t.Context(), []string{"$dead-letter/#"}, shoal.SubscribeOptions{QoS: 1})
	require.NoError(t, err)
	for payload, want := range map[string]string{
		`{"f8": ` + sim + `}`:   "column f8: its type would round",
		`{"fs": [` + sim + `]}`: "column fs: its type would round",
		`{"f4": "16777217"}`:    "column f4: its type would round",
		`{"at": 1700000101}`:    "fromUnix", // which PostgreSQL takes for the year 170000
	} {
		publish(t, b, "out/a", payload)
		awaitWritten(t, b)
		require.Empty(t, d.texts(t, "SELECT payload::text FROM mqtt_messages"))
		m, err := letters.Next(t.Context())
		require.NoError(t, err)
		var l delivery.Letter
		require.NoError(t, json.Unmarshal(m.Payload, &l))
		require.Contains(t, l.Reason, want)
	}
	publish(t, b, "out/a", "\ufeff"+`{"v": `+sim+`, "list": [`+sim+`], "f4": 21.123456789, "f8": 1e30}`)
	awaitWritten(t, b)
	require.Equal(t, []string{sim + " " + sim + " " + sim + " [" + sim + "] {" + sim + "} 21.123457 1e+30"},
		d.texts(t, "SELECT concat_ws(' ', payload->'v', t, n, j, a, f4, f8) FROM mqtt_messages"))
}

// A mistake that only the database can show creates nothing, and the log has the right remedy.
func remedies(t *testing.T, d *database) {
	d.exec(t, "CREATE TABLE readings (topic text, celsius real)")
	for want, change := range map[string]func(*postgres.Config){
		`has the table \"readings\"`:  func(c *postgres.Config) { c.Table = "Readings" },
		`has the column \"celsius\"`:  func(c *postgres.Config) { c.Columns[0].Name = "Celsius" },
		"correct the type of the col": func(c *postgres.Config) { c.Columns[0].Type = "flaot" },
		"correct the types of the co": func(c *postgres.Config) {
			c.Table = "other"
			c.Columns[0].Type = "flaot"
		},
		"create the schema": func(c *postgres.Config) { c.Table = "nowhere.readings" },
	} {
		cfg := d.config()
		log := new(journal)
		cfg.Table = "readings"
		cfg.Columns = []postgres.Column{{Name: "n", Value: "1"}}
		change(&cfg)
		b := bridgetest.Start(t, postgres.New(cfg), log.option())
		log.await(t, want)
		bridgetest.Stop(t, b)
		require.NotContains(t, log.text.String(), "privilege")
	}
	require.Equal(t, []string{"celsius", "topic"}, d.texts(t,
		"SELECT column_name::text FROM information_schema.columns WHERE table_schema = current_schema() ORDER BY 1"))
}
