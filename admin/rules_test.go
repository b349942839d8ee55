package admin_test

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/bridge/rules"
)

// listening is a bridge with the filter plant/#.
type listening struct{}

func (listening) Name() string           { return "listening" }
func (listening) Bind(*shoal.BridgeHost) {}

func (listening) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"plant/#"}})
	if err != nil {
		return err
	}
	return sub.Each(ctx, func(shoal.Message) {})
}

func tryRules(t *testing.T, s *scene) {
	s.expect(http.StatusNotImplemented, "GET /api/v2/rules", "", "admin.Config.Rules")
	b := s.c.Node(0).Broker()
	e, err := rules.New(b, rules.Config{})
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { e.Run(ctx) })
	defer func() { cancel(); wg.Wait() }()
	require.NoError(t, b.AddBridge(listening{}))
	f := newFace(t, admin.Config{Broker: b, Rules: e})
	f.done = s.done

	const rule = `{"name":"hot","filters":["plant/+/temp"],"if":"json > 30","actions":[{"topic":"alarms/{levels[1]}"}]}`
	f.ok("GET /api/v2/rules", "", `"items":[]`, `"bridges":["listening"]`)
	f.ok("POST /api/v2/rules/try", `{"rule":`+rule+`,"topic":"plant/1/temp","payload":"31"}`,
		`"result":"passed"`, `"topic":"alarms/1"`)
	f.expect(http.StatusBadRequest, "POST /api/v2/rules/try", `{"rule":`+rule+`,"topic":"#"}`)
	time.AfterFunc(time.Second, func() {
		_ = s.c.Node(2).Broker().Publish(t.Context(), // the stream shows whether it has worked
			shoal.Message{TopicName: "plant/1/temp", Payload: []byte("21")})
	})
	f.ok("GET /api/v2/rules/watch?seconds=5&rule="+url.QueryEscape(rule), "", `"result":"skipped"`)
	f.expect(http.StatusBadRequest, "POST /api/v2/rules", `{"name":"x","if":"1 +"}`,
		"filters: ", "if: ", "actions: ")
	f.ok("POST /api/v2/rules", rule, `"version":`)
	f.expect(http.StatusConflict, "POST /api/v2/rules", `{"version":999999,`+rule[1:])
	f.ok("POST /api/v2/publish", `{"topic":"plant/1/temp","qos":1,"payload":"warm"}`)
	synctest.Wait()
	f.ok("GET /api/v2/rules", "", `"failed":1`, `not JSON`, `"node":"`+s.names[0]+`"`)
	f.ok("GET /api/v2/rules/explain?topic=plant/1/temp", "", `{"rules":["hot"],"bridges":["listening"]}`)
	f.ok("GET /api/v2/explain?topic=plant/1/temp&"+oddQuery, "", `"rules":["hot"]`)
	for _, spaced := range []string{
		`{"name":"x","filters":["a "],"actions":[{"topic":"b"}]}`,
		`{"name":"x","filters":["a"],"actions":[{"topic":" b"}]}`,
	} {
		f.expect(http.StatusBadRequest, "POST /api/v2/rules", spaced, "white space")
		f.expect(http.StatusBadRequest, "POST /api/v2/rules/try", `{"topic":"a","rule":`+spaced+`}`, "white space")
	}

	// The dead letter keeps its reason, whether or not another rule runs.
	const resend, all = "POST /api/v2/dead-letters/resend", `{"bridge":"shoal.rules","all":true}`
	f.ok("POST /api/v2/rules", `{"disabled":true,`+rule[1:])
	synctest.Wait()
	s.ok("GET /api/v2/bridges", "", `"name":"shoal.rules"`, `"state":"stopped"`, `"dead_letters":1`)
	f.expect(http.StatusConflict, resend, all, "is disabled")
	f.ok("POST /api/v2/rules", `{"name":"other","filters":["a"],"actions":[{"topic":"b"}]}`)
	f.expect(http.StatusConflict, resend, all, "is disabled")
	f.ok("GET /api/v2/dead-letters/count?bridge=shoal.rules", "", "not JSON")

	f.ok("DELETE /api/v2/rules?name=hot", "")
	f.expect(http.StatusNotFound, "DELETE /api/v2/rules?name=hot", "")
}
