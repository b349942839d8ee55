package admin_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
)

// retrying is a bridge whose other system is unavailable.
type retrying struct{ warned chan struct{} }

func (retrying) Name() string           { return "out" }
func (retrying) Bind(*shoal.BridgeHost) {}

func (r retrying) Run(ctx context.Context, h *shoal.BridgeHost) error {
	if _, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"t"}, QoS: 1}); err != nil {
		return err
	}
	h.Logger().With("attempt", 1).Warn("it is away",
		"error", errors.New(`Post "https://ann:hunter2@example.org/hooks/hunter2?k=hunter2": refused`))
	close(r.warned)
	<-ctx.Done()
	return nil
}

func tryInventory(t *testing.T, s *scene) {
	s.ok("GET /api/v2/listeners", "", `"node":"`+s.names[2]+`"`, `"accepting":true`)
	s.ok("GET /api/v2/settings?node="+s.names[1], "", `"key":"Limits.QueuedMessages"`)
	s.expect(http.StatusNotFound, "GET /api/v2/settings?node=other", "")
	require.Equal(t, http.StatusUnauthorized, s.send("", "GET /api/v2/settings", "").Code)

	bridge := retrying{make(chan struct{})}
	require.NoError(t, s.c.Node(2).Broker().AddBridge(bridge))
	<-bridge.warned
	s.ok("POST /api/v2/publish", `{"topic":"t","qos":1}`)
	require.NotContains(t, s.ok("GET /api/v2/bridges", "", `"state":"running"`, `"queued":1`,
		`"queues":[{"name":"","queued":1,`,
		`it is away: Post \"https://xxxxx@example.org/xxxxx\": refused`), "hunter2")

	s.c.Pause(1)
	defer s.c.Resume(1)
	s.ok("GET /api/v2/listeners", "", `"unanswered":[{"node":"`+s.names[1])
}

func tryHistory(t *testing.T, s *scene) {
	history := func(f *face) []adminapi.Sample {
		return parse[adminapi.History](t, f.ok("GET /api/v2/history", "")).Samples
	}
	s.client.Publish(1, "t", "x")
	time.Sleep(time.Minute)
	s.c.Kill(1)
	s.c.Restart(1)
	restarted := newFace(t, admin.Config{Broker: s.c.Node(1).Broker()})
	time.Sleep(time.Minute)
	samples := history(restarted)
	require.InDelta(t, len(history(s.face)), len(samples), 1, "another node has the time before")
	require.Equal(t, uint64(1), samples[3].Nodes[1].MessagesReceived)
	require.Zero(t, samples[len(samples)-1].Nodes[1].MessagesReceived)
}

func tryRebalance(_ *testing.T, s *scene) {
	s.ok("GET /api/v2/rebalance", "", `"nodes":[]`)
	for _, id := range []string{"a", "b"} {
		connect(s.t, s.c.Dial(s.t, 1), id)
	}
	time.Sleep(time.Second)
	s.ok("GET /api/v2/clients?sort=queued", "", `"client_id":"a"`)
	s.ok("POST /api/v2/rebalance", `{"dry_run":true}`, `"running":false`, `"remaining":2`)
	s.ok("POST /api/v2/rebalance", `{"rate":1}`, `"running":true`)
	s.expect(http.StatusUnprocessableEntity, "POST /api/v2/rebalance", `{}`, "is leading")
	time.Sleep(500 * time.Millisecond)
	s.ok("DELETE /api/v2/rebalance", "", `"running":false`, "1 client disconnected; it was stopped")
	s.ok("POST /api/v2/node/drain", `{"node":"`+s.names[1]+`"}`)
	s.ok("GET /api/v2/listeners", "", `"accepting":false`)
	s.ok("DELETE /api/v2/node/drain?node="+s.names[1], "")
	s.ok("GET /api/v2/status", "", `"health":"ok"`, `"cpu_seconds"`)
}

func TestListenerShowsItsPresentCertificate(t *testing.T) {
	ca := authtest.NewAuthority(t)
	var current atomic.Pointer[tls.Certificate]
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithListen("tls://127.0.0.1:0"),
		shoal.WithTLSConfig(&tls.Config{
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
				return current.Load(), nil
			},
		}))
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	defer func() { require.NoError(t, b.Shutdown(context.Background())) }()
	f := newFace(t, admin.Config{Broker: b})
	for _, left := range []time.Duration{-time.Minute, time.Minute} {
		end := time.Now().Add(left).Truncate(time.Second).UTC()
		current.Store(new(ca.Issue(t, func(c *x509.Certificate) { c.NotAfter = end })))
		f.ok("GET /api/v2/listeners", "", `"expires_at":"`+end.Format(time.RFC3339))
		f.ok("GET /metrics", "", "shoal_certificate_expiry_timestamp_seconds{")
	}
}

func tryTopicMetrics(t *testing.T, s *scene) {
	const path = " /api/v2/topic-metrics"
	require.NotContains(t, s.ok("GET /metrics", ""), "shoal_topic_")
	for _, filter := range []string{"plant/#", "plant/#", "jobs"} {
		s.ok("POST"+path, `{"filter":"`+filter+`"}`)
	}
	connect(t, s.c.Dial(t, 2), "p").Publish(2, "plant/1/temp", "21")
	s.ok("POST /api/v2/publish", `{"topic":"plant/2/temp","payload":"x","qos":1}`)
	s.ok("POST /api/v2/publish", `{"topic":"jobs","qos":1}`)
	s.ok("GET"+path, "", `"filter":"plant/#","messages":2,"bytes":3`, `"filter":"jobs","messages":1`)
	s.ok("DELETE"+path+"?filter=jobs", "")
	s.expect(http.StatusNotFound, "DELETE"+path+"?filter=jobs", "")
	s.ok("GET /metrics", "", `shoal_topic_messages_total{filter="plant/#"} 1`)
	for _, wrong := range []string{"a/#/b", "$share/g/a"} {
		s.expect(http.StatusBadRequest, "POST"+path, `{"filter":"`+wrong+`"}`)
	}
	for i := range 31 {
		s.ok("POST"+path, fmt.Sprintf(`{"filter":"f/%d"}`, i))
	}
	s.expect(http.StatusUnprocessableEntity, "POST"+path, `{"filter":"more"}`, "at most 32")
	s.c.Kill(2)
	s.c.Restart(2)
	time.Sleep(5 * time.Second)
	require.Len(t, parse[adminapi.Page[adminapi.TopicMetric]](t, s.ok("GET"+path, "")).Items[0].Nodes, 3)
}
