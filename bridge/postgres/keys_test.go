//go:build integration

package postgres_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/postgres"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

func (d *database) startFor(t *testing.T, table string) *shoal.Broker {
	cfg := d.config()
	cfg.Table = table
	return bridgetest.Start(t, postgres.New(cfg))
}

func keyed(key string) []packets.UserProperty {
	return []packets.UserProperty{{Key: session.KeyProperty, Value: key}}
}

// replay publishes the same three messages each time, and returns the number of rows in a table.
func (d *database) replay(t *testing.T, b *shoal.Broker, table string) string {
	t.Helper()
	for _, key := range []string{"a", "b", "c"} {
		require.NoError(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "out/a", QoS: 1, Properties: packets.Properties{UserProperties: keyed(key)},
		}))
	}
	awaitWritten(t, b)
	return d.texts(t, "SELECT count(*)::text FROM "+table)[0]
}

func replayIntoNewTables(t *testing.T, d *database) {
	for i, table := range []string{"first", "second", "first", "second"} {
		b := d.startFor(t, table)
		require.Equal(t, "3", d.replay(t, b, table), table)
		require.EqualValues(t, 3*(i/2), b.Bridges()[0].Duplicates)
		bridgetest.Stop(t, b)
	}
	b := d.startFor(t, "first")
	require.Equal(t, "3", d.replay(t, b, "first"))
	for _, replace := range []string{
		"DROP TABLE first", "ALTER TABLE first RENAME TO old; CREATE TABLE first (LIKE old)",
	} {
		d.exec(t, replace)
		require.Equal(t, "3", d.replay(t, b, "first"), replace)
		require.Equal(t, "3", d.replay(t, b, "first"), replace)
	}
}

// Release 0.11 has written the first two messages to the table "used", and its keys name no table.
func keysOfRelease11(t *testing.T, d *database) {
	d.exec(t, "CREATE TABLE used (topic text); CREATE TABLE prepared (topic text)")
	d.exec(t, `CREATE TABLE shoal_keys (
		bridge text, block uuid, ids bigint NOT NULL, earlier bigint NOT NULL DEFAULT 0,
		time timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (bridge, block))`)
	rowOf := func(key string) string {
		id, _ := (&session.Keyed{TopicName: "out/a", UserProperties: keyed(key)}).ID()
		return fmt.Sprintf("('postgres', '%016x%016x'::uuid, 1::bigint << %d)",
			id.Origin, id.Number&^63, id.Number&63)
	}
	for _, key := range []string{"a", "b"} {
		d.exec(t, "INSERT INTO used VALUES ('out/a'); INSERT INTO shoal_keys VALUES "+rowOf(key))
	}
	d.exec(t, "CREATE TABLE later (topic text); INSERT INTO later VALUES ('other')")

	for range 2 {
		for _, want := range [][2]string{{"prepared", "3"}, {"later", "4"}, {"created", "3"}, {"used", "3"}} {
			b := d.startFor(t, want[0])
			require.Equal(t, want[1], d.replay(t, b, want[0]), want[0])
			bridgetest.Stop(t, b)
		}
	}
	require.Len(t, d.texts(t, "SELECT bridge FROM shoal_keys WHERE (bridge, block, ids) = "+rowOf("c")), 1,
		"a node of 0.11 finds the new key")
}
