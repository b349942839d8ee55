//go:build integration

package behaviour_test

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/bridge/postgres"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// The table has no unique index, so the bridge itself must recognise each repeat.
func TestChaosOfSitesWithPostgres(t *testing.T) {
	longtest.Only(t, "six nodes and two sites fail in real time")
	forSeeds(t, 1, func(t *testing.T, seed uint64) {
		dsn := fmt.Sprintf("host=127.0.0.1 port=%d user=postgres", testservers.Postgres(t).Port())
		db, err := pgx.Connect(t.Context(), dsn)
		require.NoError(t, err)
		defer func() { require.NoError(t, db.Close(t.Context())) }()
		_, err = db.Exec(t.Context(), `CREATE TABLE mqtt_messages
			(n serial, id uuid, topic text, payload bytea, user_name text, created timestamptz)`)
		require.NoError(t, err)

		w := newEdgeWorld(t, seed)
		w.addRegionsAndSites(func() shoal.Option {
			return shoal.WithBridge(postgres.New(postgres.Config{DSN: dsn, Filters: []string{"readings/#"}}))
		})
		w.run(len(w.faults), 2*time.Second)
		w.expectRows(func() []row {
			found, err := db.Query(t.Context(), `SELECT id, topic, convert_from(payload, 'UTF8'),
				coalesce(user_name, ''), created FROM mqtt_messages ORDER BY n`)
			require.NoError(t, err)
			rows, err := pgx.CollectRows(found, pgx.RowToStructByPos[row])
			require.NoError(t, err)
			return rows
		})
	})
}

// A reader that never fails fetches the readings from mosquitto. Each arrives at least once, and
// the first copies are in order. The key and the time cross mosquitto as ordinary User Properties.
func TestChaosOfSitesWithMosquitto(t *testing.T) {
	longtest.Only(t, "two sites fail in real time")
	forSeeds(t, 1, func(t *testing.T, seed uint64) {
		hub := testservers.Mosquitto(t)
		table := new(rowTable)
		reader := clustertest.NewSite(t, func() clustertest.Application {
			fetch := mqtt.New(mqtt.Config{
				Addresses: []string{"mqtt://" + hub.Addr()}, ClientID: "reader",
				In: []mqtt.Rule{{Filter: "readings/#"}}, LocalStateTopic: "connected",
			})
			return clustertest.Application{
				Options: []shoal.Option{shoal.WithAnonymous(), shoal.WithBridge(fetch), table.option()},
			}
		})
		states, err := reader.Broker().Subscribe(t.Context(), []string{"connected"}, shoal.SubscribeOptions{})
		require.NoError(t, err)
		for m := (shoal.Message{}); string(m.Payload) != "1"; {
			m, err = states.Next(t.Context())
			require.NoError(t, err)
		}

		w := newEdgeWorld(t, seed)
		for _, name := range []string{"site-1", "site-2"} {
			w.addSite(name, clustertest.NewLink(t, func(ctx context.Context) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", hub.Addr())
			}), "")
		}
		w.run(3*len(w.faults), 2*time.Second)
		w.expectRows(table.all)
	})
}
