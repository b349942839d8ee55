package admin_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
)

// sink is a bridge to a system that refuses the payloads "bad KIND" until it is fixed.
type sink struct {
	away   atomic.Bool // the bridge reports a problem, and waits
	hangs  atomic.Bool // the bridge only waits
	mended atomic.Bool
}

func (*sink) Name() string           { return "db" }
func (*sink) Bind(*shoal.BridgeHost) {}

func (k *sink) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"t"}, QoS: 1})
	if err != nil {
		return err
	}
	for {
		m, err := sub.Next(ctx)
		if err != nil {
			return err
		}
		for (k.away.Load() || k.hangs.Load()) && ctx.Err() == nil {
			if k.away.Load() {
				h.SetProblem(errors.New("postgres://ann:hunter2@host/db refuses the connection"))
			}
			time.Sleep(time.Second)
		}
		h.SetProblem(nil)
		if kind, bad := strings.CutPrefix(string(m.Payload), "bad "); bad && !k.mended.Load() {
			h.SetAside(&m, shoal.Refusal{Reason: fmt.Sprintf("no %s: %q", kind, m.Payload)})
		}
		m.Acknowledge()
	}
}

// feed publishes n messages for a sink, and waits until it has handled them, if it does.
func feed(t *testing.T, b *shoal.Broker, n int, payload string) {
	t.Helper()
	for range n {
		m := shoal.Message{TopicName: "t", QoS: 1, Payload: []byte(payload)}
		require.NoError(t, b.Publish(t.Context(), m))
	}
	time.Sleep(2 * time.Second)
}

// The bridge is active on another node than the one that is asked.
func tryDeadLetters(t *testing.T, s *scene) {
	const path, db = " /api/v2/dead-letters", "?bridge=db"
	k := new(sink)
	for _, node := range []int{2, 1, 0} {
		require.NoError(t, s.c.Node(node).Broker().AddBridge(k))
		time.Sleep(time.Second)
	}
	s.ok("GET"+path+db, "", `"items":[]`)
	s.ok("GET"+path+"/count"+db, "", `"count":0`, `"reasons":[]`)
	feed(t, s.c.Node(1).Broker(), 3, "bad number")
	feed(t, s.c.Node(1).Broker(), 2, "bad date")
	s.ok("GET"+path+"/count"+db, "", `"count":5`, `{"reason":"no number","count":3`)
	s.ok("GET /api/v2/status", "", `"health":"ok"`, "bridge db keeps 5 dead letters")
	s.ok("GET /api/v2/bridges", "", `"set_aside":5,"dead_letters":5`)

	first := parse[adminapi.Page[adminapi.DeadLetter]](t, s.ok("GET"+path+db+"&limit=2", ""))
	require.Len(t, first.Items, 2)
	require.Empty(t, first.Items[0].UTF8)
	rest := s.ok("GET"+path+db+"&cursor="+url.QueryEscape(first.Next), "")
	require.Len(t, parse[adminapi.Page[adminapi.DeadLetter]](t, rest).Items, 3)
	ids := fmt.Sprintf("&ids=%d,%d", first.Items[0].ID, first.Items[1].ID)
	s.ok("GET"+path+db+ids+"&payloads=true", "", `"payload":"bad number"`)

	for _, line := range []string{"GET" + path + db, "GET" + path + "/count" + db} {
		require.Equal(t, http.StatusUnauthorized, s.send("", line, "").Code)
		require.Equal(t, http.StatusOK, s.send(reader, line, "").Code)
	}
	require.Equal(t, http.StatusForbidden, s.send(reader, "DELETE"+path+db+"&all=true", "").Code)
	s.expect(http.StatusBadRequest, "DELETE"+path+db+"&ids=", "", "list of IDs is empty")
	s.expect(http.StatusBadRequest, "DELETE"+path+db, "", "either all")
	s.expect(http.StatusBadRequest, "DELETE"+path+db+ids+"&all=true", "", "either all")
	s.expect(http.StatusBadRequest, "DELETE"+path+db+"&ids=1,,x", "", "separated by commas")
	s.expect(http.StatusNotFound, "GET"+path+"?bridge=bd", "", `the bridges are [\"db\"]`)

	s.ok("DELETE"+path+db+ids, "", `"count":2`)
	k.mended.Store(true)
	s.ok("POST"+path+"/resend", `{"bridge":"db","reason":"no date"}`, `"count":2`)
	time.Sleep(5 * time.Second)
	s.ok("GET"+path+"/count"+db, "", `"count":1,`, "no number")
	s.ok("POST"+path+"/resend", `{"bridge":"db","all":true}`, `"count":1`)
	time.Sleep(5 * time.Second)
	require.NotContains(t, s.ok("GET /api/v2/status", ""), "dead letter")
	require.Contains(t, s.log.String(), `action="discard dead letters" by=olga`)

	k.away.Store(true)
	feed(t, s.c.Node(0).Broker(), 1, "good")
	time.Sleep(5 * time.Second)
	s.ok("GET /api/v2/status", "", `"health":"degraded"`, "bridge db on node "+s.names[2])
}

// withSink runs a test with a single broker that has a sink.
func withSink(t *testing.T, test func(t *testing.T, k *sink, b *shoal.Broker, f *face)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		k := new(sink)
		b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(), shoal.WithBridge(k))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer func() { require.NoError(t, b.Shutdown(context.Background())) }()
		time.Sleep(time.Minute)
		test(t, k, b, newFace(t, admin.Config{Broker: b}))
	})
}

const (
	getStatus = "GET /api/v2/status"
	healthy   = `"health":"ok"`
	degraded  = `"health":"degraded"`
)

func TestBridgeThatCannotDeliverIsAProblem(t *testing.T) {
	withSink(t, func(t *testing.T, k *sink, b *shoal.Broker, f *face) {
		k.away.Store(true)
		feed(t, b, 3, "good")
		f.ok(getStatus, "", healthy) // it may be over in a moment
		time.Sleep(38 * time.Second)
		require.NotContains(t, f.ok(getStatus, "", degraded, "bridge db has been failing for 40s "+
			"(a backlog of 3 messages, the oldest 40s old): ", "refuses the connection"), "hunter2")
		require.NotContains(t, f.ok("GET /api/v2/bridges", "", `"oldest_age":40`, `"problem":`),
			"hunter2")
		f.ok("GET /metrics", "", `shoal_bridge_problem{bridge="db"} 1`, "shoal_ready 1",
			`shoal_bridge_oldest_age_seconds{bridge="db"} 40`,
			`shoal_bridge_queue_messages{bridge="db",queue=""} 3`,
			`shoal_bridge_queue_oldest_age_seconds{bridge="db",queue=""} 40`,
			`shoal_bridge_queue_dropped_total{bridge="db",queue=""} 0`)
		f.ok("GET /readyz", "")

		k.away.Store(false)
		time.Sleep(2 * time.Second)
		f.ok(getStatus, "", healthy)
		f.ok("GET /metrics", "", `shoal_bridge_problem{bridge="db"} 0`,
			`shoal_bridge_oldest_age_seconds{bridge="db"} 0`)
	})
}

func TestBridgeThatHangsIsAProblem(t *testing.T) {
	withSink(t, func(t *testing.T, k *sink, b *shoal.Broker, f *face) {
		feed(t, b, 1, "good")
		time.Sleep(time.Hour)
		k.hangs.Store(true)
		feed(t, b, 1, "good")
		time.Sleep(20 * time.Second)
		f.ok(getStatus, "", healthy)
		time.Sleep(10 * time.Second)
		f.ok(getStatus, "", degraded, "stopped delivering")
		k.hangs.Store(false)
		time.Sleep(2 * time.Second)
		f.ok(getStatus, "", healthy)
	})
}

func TestManyDeadLettersAreAProblem(t *testing.T) {
	withSink(t, func(t *testing.T, k *sink, b *shoal.Broker, f *face) {
		mixed := func(good int) {
			for range 12 {
				feed(t, b, 1, "bad number")
				feed(t, b, good, "good")
			}
		}
		mixed(200)
		f.ok(getStatus, "", healthy, "keeps 12 dead letters")
		time.Sleep(10 * time.Minute)

		mixed(1)
		f.ok(getStatus, "", degraded, "(no backlog; 24 dead letters): 12 of its last 24 messages",
			"bad number")
		f.ok("GET /metrics", "", `shoal_bridge_set_aside_total{bridge="db"} 24`,
			`shoal_bridge_dead_letters{bridge="db"} 24`, `shoal_bridge_delivered_total{bridge="db"} 2412`)
		withoutToken := f.send("", getStatus, "").Body.String()
		require.Contains(t, withoutToken, degraded)
		require.NotContains(t, withoutToken, "number", "any part of a reason may be a payload")
		require.Equal(t, http.StatusUnauthorized, f.send("", "GET /api/v2/bridges", "").Code)
		time.Sleep(5 * time.Minute)
		f.ok(getStatus, "", healthy)

		mixed(1)
		f.ok(getStatus, "", degraded)
		k.mended.Store(true)
		f.ok("POST /api/v2/dead-letters/resend", `{"bridge":"db","all":true}`, `"count":36`)
		time.Sleep(5 * time.Second)
		f.ok(getStatus, "", healthy)
	})
}

// Without a token, no part of a problem is shown, whatever punctuation the payload has.
func TestProblemsShowNoPayloadWithoutAToken(t *testing.T) {
	withSink(t, func(t *testing.T, _ *sink, b *shoal.Broker, f *face) {
		for range 12 {
			feed(t, b, 1, `bad secret): secret: "secret" (secret`)
		}
		f.ok(getStatus, "", degraded, "secret): secret")
		for _, request := range []string{
			getStatus, "GET /api/v2/history", "GET /metrics", "GET /readyz", "GET /livez",
		} {
			w := f.send("", request, "")
			require.Equal(t, http.StatusOK, w.Code, request)
			require.NotContains(t, w.Body.String(), "secret", request)
		}
	})
}

func TestDeadLettersOfASubscription(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mended atomic.Bool
		handle := func(_ context.Context, m shoal.Message) error {
			if mended.Load() {
				return nil
			}
			return shoal.SetAside(fmt.Sprintf("no number: %q", m.Payload))
		}
		b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(),
			shoal.WithSubscription("db", []string{"t"}, handle))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer func() { require.NoError(t, b.Shutdown(context.Background())) }()
		f := newFace(t, admin.Config{Broker: b})
		const path, db = " /api/v2/dead-letters", "?bridge=subscription/db"
		f.ok("GET"+path+db, "", `"items":[]`)
		f.expect(http.StatusNotFound, "GET"+path+"?bridge=db", "", `[\"subscription/db\"]`)

		feed(t, b, 2, "warm")
		f.ok(getStatus, "", healthy, "subscription/db keeps 2 dead letters")
		f.ok("GET /api/v2/bridges", "", `"name":"subscription/db"`, `"dead_letters":2`)
		f.ok("GET"+path+"/count"+db, "", `{"reason":"no number","count":2`)
		f.ok("GET /metrics", "", `shoal_bridge_dead_letters{bridge="subscription/db"} 2`,
			`shoal_bridge_set_aside_total{bridge="subscription/db"} 2`,
			`shoal_subscription_handler_failures_total{subscription="db"} 0`)

		feed(t, b, 10, "warm")
		time.Sleep(5 * time.Second)
		f.ok(getStatus, "", degraded, "the last 12 messages have become dead letters", "warm")
		for _, line := range []string{getStatus, "GET /api/v2/bridges"} {
			require.NotContains(t, f.send("", line, "").Body.String(), "warm", "it has no token")
		}

		f.ok("DELETE"+path+db+"&ids=1", "", `"count":1`)
		mended.Store(true)
		f.ok("POST"+path+"/resend", `{"bridge":"subscription/db","all":true}`, `"count":11`)
		time.Sleep(time.Second)
		require.NotContains(t, f.ok(getStatus, "", healthy), "dead letter")
		f.ok("GET /api/v2/bridges", "", `"items":[]`)
	})
}

func TestDeadLettersOfARemovedBridge(t *testing.T) {
	withSink(t, func(t *testing.T, _ *sink, b *shoal.Broker, f *face) {
		feed(t, b, 2, "bad number")
		require.NoError(t, b.RemoveBridge(t.Context(), "db"))
		f.ok("GET /api/v2/bridges", "", `"name":"db"`, `"state":"stopped"`, `"dead_letters":2`)
		f.ok(getStatus, "", healthy, "bridge db keeps 2 dead letters")
		require.Regexp(t, `shoal_bridge_dead_letters{bridge="db".*} 2`, f.ok("GET /metrics", ""))
		f.expect(http.StatusBadRequest, "POST /api/v2/dead-letters/resend", `{"bridge":"db","all":true}`,
			"its dead letters are kept")
		f.ok("DELETE /api/v2/dead-letters?bridge=db&all=true", "", `"count":2`)
		f.ok("GET /api/v2/bridges", "", `"items":[]`)
	})
}
