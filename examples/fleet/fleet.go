package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/presence"
	"github.com/shoalmq/shoal/streams"
	"github.com/shoalmq/shoal/tenants"
)

// The lock lets several nodes start at the same time.
const schema = `
SELECT pg_advisory_xact_lock(1);
CREATE TABLE IF NOT EXISTS devices (
	tenant text CHECK (tenant ~ '^[a-z0-9]+$'), id text CHECK (id ~ '^[a-z0-9-]+$'),
	token_hash bytea NOT NULL, online boolean NOT NULL DEFAULT false, since timestamptz,
	number bigint NOT NULL DEFAULT 0, PRIMARY KEY (tenant, id));
CREATE TABLE IF NOT EXISTS readings (id uuid PRIMARY KEY, tenant text NOT NULL,
	device text NOT NULL, time timestamptz NOT NULL, payload bytea)`

// fleet is the application on one node.
type fleet struct {
	db      *pgxpool.Pool
	tracker *presence.Tracker
	manager *tenants.Manager
	history *streams.Streams
}

func newFleet(ctx context.Context, url string) (*fleet, error) {
	manager, err := tenants.New(tenants.Config{Defaults: tenants.Limits{Connections: 1000}})
	if err != nil {
		return nil, err
	}
	history, err := streams.New(streams.Config{Streams: []streams.Stream{
		{Name: "history", Filters: []string{"devices/+/reading"}, MaxAge: 48 * time.Hour},
	}})
	if err != nil {
		return nil, err
	}
	db, err := pgxpool.New(ctx, url)
	if err != nil {
		return nil, err
	}
	if _, err := db.Exec(ctx, schema); err != nil {
		db.Close()
		return nil, err
	}
	tracker := presence.New(presence.Config{})
	return &fleet{db: db, tracker: tracker, manager: manager, history: history}, nil
}

func (f *fleet) options() []shoal.Option {
	return []shoal.Option{
		shoal.WithAuthenticator(f),
		shoal.WithHook(f.manager),
		shoal.WithHook(f.tracker),
		shoal.WithHook(f.history),
		shoal.WithService(shoal.Service{Name: "online", Run: f.watchPresence}),
		shoal.WithBatchSubscription("readings",
			[]string{shoal.TenantPrefix("+") + "devices/+/reading"}, f.saveReadings),
	}
}

// Authenticate implements shoal.Authenticator. A device logs in as TENANT/ID, with a random token.
func (f *fleet) Authenticate(ctx context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	tenant, id, _ := strings.Cut(c.UserName, "/")
	hash := sha256.Sum256(c.Password)
	p := &shoal.Principal{Name: c.UserName, Tenant: tenant, ClientID: id, Data: hash[:]}
	return p, f.Review(ctx, p)
}

// Review implements shoal.Reviewer. The broker calls it each minute for each connected device.
func (f *fleet) Review(ctx context.Context, p *shoal.Principal) error {
	var valid bool
	err := f.db.QueryRow(ctx, `SELECT EXISTS (SELECT FROM devices WHERE tenant = $1 AND id = $2
		AND token_hash = $3)`, p.Tenant, p.ClientID, p.Data).Scan(&valid)
	if err != nil {
		return fmt.Errorf("%w: %w", shoal.ErrTryAgain, err)
	}
	if !valid {
		return errors.New("wrong ID or token")
	}
	return nil
}

// remove deletes a device, and returns when it has left all nodes.
func (f *fleet) remove(ctx context.Context, b *shoal.Broker, tenant, id string) error {
	_, err := f.db.Exec(ctx, "DELETE FROM devices WHERE tenant = $1 AND id = $2", tenant, id)
	if err != nil {
		return err
	}
	return b.Revoke(ctx, tenant+"/"+id)
}

// Authorize implements shoal.Authorizer. A device has only its own topics, and may answer requests.
func (f *fleet) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if r.Action == shoal.ActionPublish && !r.Retain && strings.HasPrefix(r.Topic, "response/") {
		return nil
	}
	if !strings.HasPrefix(r.Topic, "devices/"+r.ClientID+"/") {
		return errors.New("the topic of another device")
	}
	return nil
}

// saveReadings makes no second row for a message that comes again, because that has the same ID.
func (f *fleet) saveReadings(ctx context.Context, batch []shoal.Message) error {
	var rows pgx.Batch // one transaction
	for _, m := range batch {
		if _, err := strconv.ParseFloat(string(m.Payload), 64); err != nil {
			complain(ctx, m)
			m.SetAside(fmt.Sprintf("the reading is not a number: %.40q", m.Payload))
			continue
		}
		tenant, topic := shoal.SplitTenant(m.TopicName)
		rows.Queue(`INSERT INTO readings VALUES ($1, $2, $3, $4, $5) ON CONFLICT (id) DO NOTHING`,
			m.ID(), tenant, strings.Split(topic, "/")[1], m.Created(), m.Payload)
	}
	return f.db.SendBatch(ctx, &rows).Close()
}

// complain tells the device that has published m, and no other client, that it was refused.
func complain(ctx context.Context, m shoal.Message) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	notice := shoal.Message{TopicName: m.TopicName + "/refused", Payload: m.Payload}
	_ = shoal.BrokerOf(ctx).Send(ctx, m.Publisher, notice) // the device may have left
}

// lastDay answers with the readings that the devices of a tenant have sent within 24 hours.
func (f *fleet) lastDay(w http.ResponseWriter, r *http.Request) {
	tenant := r.PathValue("tenant")
	if err := shoal.CheckTenant(tenant); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	q := streams.Query{Filter: shoal.TenantPrefix(tenant) + "#", Since: time.Now().Add(-24 * time.Hour)}
	for m, err := range f.history.Read(r.Context(), "history", q) {
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, topic := shoal.SplitTenant(m.TopicName)
		_, _ = fmt.Fprintf(w, "%s %s %q\n", m.Time().Format(time.RFC3339), topic, m.Payload)
	}
}

func (f *fleet) watchPresence(ctx context.Context, _ *shoal.Broker, _ func(error)) error {
	o := presence.WatchOptions{Name: "devices", Known: f.onlineDevices}
	return f.tracker.Watch(ctx, o, f.savePresence)
}

// savePresence ignores an event that is not newer than the row.
func (f *fleet) savePresence(ctx context.Context, e presence.Event) error {
	_, err := f.db.Exec(ctx, `UPDATE devices SET online = $3, since = $4, number = $5
		WHERE tenant = $1 AND id = $2 AND number < $5`, e.Tenant, e.OwnID, e.Online, e.Time, e.Number)
	return err
}

func (f *fleet) onlineDevices(ctx context.Context) (map[string]uint64, error) {
	rows, _ := f.db.Query(ctx, "SELECT tenant, id, number FROM devices WHERE online") // rows has the error
	numbers := make(map[string]uint64)
	var tenant, id string
	var number uint64
	_, err := pgx.ForEachRow(rows, []any{&tenant, &id, &number}, func() error {
		numbers[shoal.TenantPrefix(tenant)+id] = number
		return nil
	})
	return numbers, err
}

// api returns the routes for the operator.
func (f *fleet) api(b *shoal.Broker) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /tenants/{tenant}/suspend", func(w http.ResponseWriter, r *http.Request) {
		if err := f.manager.Suspend(r.Context(), r.PathValue("tenant")); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	mux.HandleFunc("DELETE /tenants/{tenant}/devices/{id}", func(w http.ResponseWriter, r *http.Request) {
		if err := f.remove(r.Context(), b, r.PathValue("tenant"), r.PathValue("id")); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("GET /tenants/{tenant}/readings", f.lastDay)
	mux.HandleFunc("POST /tenants/{tenant}/devices/{id}/command",
		func(w http.ResponseWriter, r *http.Request) { ask(b, w, r, command) })
	mux.HandleFunc("POST /tenants/{tenant}/devices/{id}/request",
		func(w http.ResponseWriter, r *http.Request) { ask(b, w, r, request) })
	return mux
}

// sender sends a command to a device on any node, and returns its reply.
type sender func(context.Context, *shoal.Broker, string, []byte) (shoal.Message, error)

// ask sends the body of an HTTP request to a device, and answers with the reply of the device.
func ask(b *shoal.Broker, w http.ResponseWriter, r *http.Request, send sender) {
	tenant, id := r.PathValue("tenant"), r.PathValue("id")
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 64<<10))
	if err != nil || strings.ContainsAny(tenant+id, "/+#") {
		http.Error(w, "a name is one level of a topic, and a command has up to 64 KiB", http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
	defer cancel()
	reply, err := send(ctx, b, shoal.TenantPrefix(tenant)+"devices/"+id, body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusGatewayTimeout)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	_, _ = w.Write(reply.Payload)
}

// request is for a device with MQTT 5, which answers to the Response Topic of the message.
func request(ctx context.Context, b *shoal.Broker, device string, body []byte,
) (shoal.Message, error) {
	return b.Request(ctx, shoal.Message{TopicName: device + "/request", Payload: body, QoS: 1})
}

// command is for a device with MQTT 3. It gets devices/ID/command/N, and publishes
// devices/ID/reply/N.
func command(ctx context.Context, b *shoal.Broker, device string, body []byte,
) (shoal.Message, error) {
	n := rand.Text()
	m := shoal.Message{TopicName: device + "/command/" + n, Payload: body, QoS: 1}
	return b.RequestMatching(ctx, m, shoal.TenantPrefix("+")+"devices/+/reply/+",
		func(r shoal.Message) bool { return r.TopicName == device+"/reply/"+n })
}
