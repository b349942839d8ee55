package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/presence"
)

// The lock lets several nodes start at the same time.
const schema = `
SELECT pg_advisory_xact_lock(1);
CREATE TABLE IF NOT EXISTS devices (
	id text PRIMARY KEY CHECK (id ~ '^[a-z0-9-]+$'), token_hash bytea NOT NULL,
	online boolean NOT NULL DEFAULT false, since timestamptz, number bigint NOT NULL DEFAULT 0);
CREATE TABLE IF NOT EXISTS readings (
	id uuid PRIMARY KEY, device text NOT NULL, time timestamptz NOT NULL, payload bytea)`

// fleet is the application on one node.
type fleet struct {
	db      *pgxpool.Pool
	tracker *presence.Tracker
	open    atomic.Bool // devices may connect
}

func newFleet(ctx context.Context, url string) (*fleet, error) {
	db, err := pgxpool.New(ctx, url)
	if err != nil {
		return nil, err
	}
	if _, err := db.Exec(ctx, schema); err != nil {
		db.Close()
		return nil, err
	}
	return &fleet{db: db, tracker: presence.New(presence.Config{})}, nil
}

func (f *fleet) options() []shoal.Option {
	return []shoal.Option{
		shoal.WithAuthenticator(f),
		shoal.WithHook(f.tracker),
		// This is how many readings can wait while the database is down.
		shoal.WithLimits(shoal.Limits{QueuedMessages: 1_000_000, QueuedBytes: 1 << 30}),
		// Further ones are refused, so that the devices keep them.
		shoal.WithRefuseWhenFull("readings"),
	}
}

// run does the work of this node until ctx ends.
func (f *fleet) run(ctx context.Context, b *shoal.Broker) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return f.tracker.Run(ctx, b) })
	group.Go(func() error {
		o := presence.WatchOptions{Name: "devices", Known: f.onlineDevices}
		return f.tracker.Watch(ctx, o, f.savePresence)
	})
	group.Go(func() error { return f.takeReadings(ctx, b) })
	// At the very first start of a cluster, devices wait until their readings have a subscriber.
	group.Go(func() error {
		return b.Table("fleet").Watch(ctx, func(ctx context.Context, _ []string) {
			r, err := b.Table("fleet").Get(ctx, "subscribed")
			f.open.Store(err == nil && r.Version != 0)
		})
	})
	return group.Wait()
}

// Authenticate implements shoal.Authenticator. A device logs in with its ID and a random token.
func (f *fleet) Authenticate(ctx context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if !f.open.Load() {
		return nil, shoal.ErrTryAgain
	}
	var valid bool
	err := f.db.QueryRow(ctx, `SELECT EXISTS (SELECT FROM devices
		WHERE id = $1 AND token_hash = sha256($2))`, c.UserName, c.Password).Scan(&valid)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", shoal.ErrTryAgain, err)
	}
	if !valid {
		return nil, errors.New("wrong ID or token")
	}
	return &shoal.Principal{Name: c.UserName, ClientID: c.UserName}, nil
}

// Authorize implements shoal.Authorizer. A device has only its own topics.
func (f *fleet) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if !strings.HasPrefix(r.Topic, "devices/"+r.Principal.Name+"/") {
		return errors.New("the topic of another device")
	}
	return nil
}

// savePresence ignores an event that is not newer than the row. After an error it is called again.
func (f *fleet) savePresence(ctx context.Context, e presence.Event) error {
	_, err := f.db.Exec(ctx, `UPDATE devices SET online = $2, since = $3, number = $4
		WHERE id = $1 AND number < $4`, e.ClientID, e.Online, e.Time, e.Number)
	return err
}

func (f *fleet) onlineDevices(ctx context.Context) (map[string]uint64, error) {
	rows, _ := f.db.Query(ctx, "SELECT id, number FROM devices WHERE online") // rows has the error
	numbers := make(map[string]uint64)
	var id string
	var number uint64
	_, err := pgx.ForEachRow(rows, []any{&id, &number}, func() error {
		numbers[id] = number
		return nil
	})
	return numbers, err
}

// takeReadings stores the readings whenever this node has the subscription, which one node has at
// a time. After any failure it subscribes again, and gets what it has not acknowledged.
func (f *fleet) takeReadings(ctx context.Context, b *shoal.Broker) error {
	for {
		err := f.storeReadings(ctx, b)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
			slog.Warn("readings wait in the broker", "error", err)
		}
	}
}

func (f *fleet) storeReadings(ctx context.Context, b *shoal.Broker) error {
	sub, err := b.Subscribe(ctx, []string{"devices/+/reading"},
		shoal.SubscribeOptions{Name: "readings", QoS: 1, AcknowledgeByHand: true})
	if err != nil {
		return err
	}
	defer sub.Close()
	if !f.open.Load() {
		subscribed := shoal.Record{Key: "subscribed", Value: []byte{}, Version: shoal.AnyVersion}
		if _, err := b.Table("fleet").Put(ctx, subscribed); err != nil {
			return err
		}
	}
	for {
		m, err := sub.Next(ctx)
		if err != nil {
			return err
		}
		// A message that comes again has the same ID, so it makes no second row.
		_, err = f.db.Exec(ctx, `INSERT INTO readings VALUES ($1, $2, $3, $4)
			ON CONFLICT (id) DO NOTHING`, m.ID(), m.Publisher, m.Time(), m.Payload)
		if err != nil {
			return err
		}
		m.Acknowledge()
	}
}

// commands sends the body of "POST /devices/ID/command" to a device on any node, and answers with
// its reply. The device gets devices/ID/command/N, and publishes devices/ID/reply/N.
func commands(b *shoal.Broker) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /devices/{id}/command", func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 64<<10))
		if err != nil || strings.ContainsAny(r.PathValue("id"), "/+#") {
			http.Error(w, "the ID is one level of a topic, and a command has up to 64 KiB", http.StatusBadRequest)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
		defer cancel()
		device := "devices/" + r.PathValue("id")
		n := rand.Text()
		m := shoal.Message{TopicName: device + "/command/" + n, Payload: body, QoS: 1}
		reply, err := b.RequestMatching(ctx, m, "devices/+/reply/+", func(r shoal.Message) bool {
			return r.TopicName == device+"/reply/"+n
		})
		if err != nil {
			http.Error(w, err.Error(), http.StatusGatewayTimeout)
			return
		}
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = w.Write(reply.Payload)
	})
	return mux
}
