//go:build integration

package processtest

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	otlp "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// receiver starts an HTTP server. The function that it returns waits for a request with all the
// given texts in its path, its header X-Key or its body.
func receiver(t *testing.T) (url string, await func(texts ...string)) {
	t.Helper()
	requests := make(chan string, 1000)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- fmt.Sprintf("%s %s %s", r.URL.Path, r.Header.Get("X-Key"), body)
	}))
	t.Cleanup(server.Close)
	return server.URL, func(texts ...string) {
		t.Helper()
		for missing := true; missing; {
			select {
			case got := <-requests:
				missing = false
				for _, text := range texts {
					missing = missing || !strings.Contains(got, text)
				}
			case <-time.After(time.Minute):
				t.Fatalf("no request has %q", texts)
			}
		}
	}
}

const anonymousListener = "storage: memory\nlisteners: [{address: 'tcp://PORT0', sources: [anonymous]}]\n"

// SIGHUP adds, changes and removes bridges. A changed bridge has the messages of its predecessor.
func TestReloadOfBridges(t *testing.T) {
	t.Parallel()
	url, await := receiver(t)
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "readings"))
	require.NoError(t, err)
	defer cluster.Close()
	s := newSite(t)
	s.start(anonymousListener)
	c, _ := s.connect(0, login{id: "first"})

	conf := anonymousListener + `bridges:
  events: {type: webhook, url: "` + url + `/events", events: [connected]}
  alarms: {type: webhook, url: "http://PORT7/alarms", filters: [alarm]}
  stream: {type: kafka, brokers: ["` + cluster.ListenAddrs()[0] + `"], compression: zstd,
           out: [{filters: [alarm], topic: readings}]}
`
	require.Contains(t, s.reload(conf), `applied="[bridges.alarms bridges.events bridges.stream]"`)
	s.connect(0, login{id: "second"})
	await("/events", `"second"`)
	c.Publish(1, "alarm", "fire")
	consumer, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...),
		kgo.ConsumeTopics("readings"))
	require.NoError(t, err)
	defer consumer.Close()
	require.Equal(t, "fire", string(consumer.PollRecords(t.Context(), 1).Records()[0].Value))

	conf = strings.Replace(conf, "http://PORT7", url, 1)
	require.Contains(t, s.reload(conf), "applied=[bridges.alarms] needs_restart=[]")
	await("/alarms", `"alarm"`)
	require.Contains(t, s.reload(anonymousListener), "bridges.events")
	s.Await(t, "shoalctl consumers delete events")
	mayOnly(t, c, "still/here")
	s.Interrupt(t)
}

// A bridge with MQTT 3.1.1 crosses in both directions without an echo, and reports its state.
func TestBridgeAsMosquittoHasIt(t *testing.T) {
	t.Parallel()
	h := mosquittoHub(t)
	there, _ := h.connect(0, login{id: "there"})
	there.Subscribe(1, "far/#", "state")
	s := newSite(t)
	s.start(anonymousListener)
	here, _ := s.connect(0, login{id: "here"})
	here.Subscribe(1, "near/#", "state")
	s.reload(anonymousListener + fmt.Sprintf(`bridges:
  hub:
    type: mqtt
    addresses: ["mqtt://PORT7", "mqtt://127.0.0.1:%d"]
    client-id: site
    version: 3.1.1
    try-private: true
    clean-start: true
    state-topic: state
    local-state-topic: state
    topics: [{filter: "#", direction: both, qos: 1, local-prefix: near/, remote-prefix: far/}]
`, h.ports[0]))
	there.ExpectPublish("state", "1")
	here.ExpectPublish("state", "0")
	here.ExpectPublish("state", "1")
	for _, step := range []struct {
		from    *mqtttest.Client
		topic   string
		payload string
	}{{here, "near/a", "up"}, {there, "far/a", "down"}, {here, "near/a", "no echo"}} {
		step.from.Publish(1, step.topic, step.payload)
		here.ExpectPublish("near/a", step.payload)
		there.ExpectPublish("far/a", step.payload)
	}
	s.reload(anonymousListener)
	there.ExpectPublish("state", "0")
	here.ExpectPublish("state", "0")
	s.Interrupt(t)
}

// A bridge logs in to another Shoal with its certificate.
func TestBridgeWithACertificate(t *testing.T) {
	t.Parallel()
	far := withFourSources(t)
	there, _ := far.connect(0, login{id: "there"})
	there.Subscribe(1, "devices/#")
	ca, cert, key := far.authority.Files(t, new(far.authority.Issue(t, nil)))
	s := newSite(t)
	s.start(anonymousListener + fmt.Sprintf(`bridges:
  hub: {type: mqtt, addresses: "mqtts://127.0.0.1:%d", client-id: site, tls-alpn: mqtt,
        tls-ca: %s, tls-cert: %s, tls-key: %s, tls-server-name: localhost,
        topics: [{filter: a, remote-prefix: devices/localhost/}]}
`, far.ports[2], ca, cert, key))
	s.Await(t, "the other broker is reachable")
	c, _ := s.connect(0, login{id: "here"})
	c.Publish(1, "a", "up")
	there.ExpectPublish("devices/localhost/a", "up")
	s.Interrupt(t)
	far.Interrupt(t)
}

// The spans of a traced message reach the collector, at the latest when the program ends.
func TestSpansReachTheCollector(t *testing.T) {
	t.Parallel()
	url, await := receiver(t)
	s := newSite(t)
	s.file("otlp.headers", "X-Key: from a file\n")
	s.start(anonymousListener + "opentelemetry: {address: '" + url +
		"', service-name: plant-3, headers-file: otlp.headers}")
	publishTraced(s)
	await("/v1/traces from a file", "plant-3", "receive", "traced/topic")
}

// publishTraced publishes a message that belongs to a trace, and ends the program.
func publishTraced(s *site) {
	c, _ := s.connect(0, login{id: "c"})
	p := &packets.Publish{TopicName: "traced/topic", QoS: 1}
	p.Properties.UserProperties = []packets.UserProperty{
		{Key: "traceparent", Value: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"},
	}
	c.PublishWith(p)
	s.Interrupt(s.t)
}

// collector passes on the requests of OTLP over gRPC.
type collector struct {
	otlp.UnimplementedTraceServiceServer
	requests chan string
}

func (c collector) Export(_ context.Context, r *otlp.ExportTraceServiceRequest,
) (*otlp.ExportTraceServiceResponse, error) {
	c.requests <- r.String()
	return new(otlp.ExportTraceServiceResponse), nil
}

func TestSpansOverGRPC(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	c := collector{requests: make(chan string, 10)}
	server := grpc.NewServer()
	otlp.RegisterTraceServiceServer(server, c)
	go func() { _ = server.Serve(l) }()
	defer server.Stop()
	s := newSite(t)
	s.start(anonymousListener + "opentelemetry: {protocol: grpc, address: 'http://" +
		l.Addr().String() + "'}")
	publishTraced(s)
	require.Len(t, c.requests, 1)
	require.Contains(t, <-c.requests, "traced/topic")
}

// The first bridge with delivery-filters needs a restart. After that, a reload can change it.
func TestReloadOfDeliveryFilters(t *testing.T) {
	t.Parallel()
	url, await := receiver(t)
	conf := func(filter string) string {
		return anonymousListener + `bridges: {receipts: {type: webhook, url: "` + url + `", delivery-filters: [` + filter + `]}}`
	}
	s := newSite(t)
	s.start(anonymousListener)
	require.Contains(t, s.reload(conf("old")), "needs_restart=[bridges.receipts]")
	s.Interrupt(t)

	s.start(conf("old"))
	require.Contains(t, s.reload(conf("new")), "applied=[bridges.receipts] needs_restart=[]")
	c, _ := s.connect(0, login{id: "door"})
	c.Subscribe(1, "new")
	c.Publish(1, "new", "open")
	c.Receive()
	await(`"acknowledged"`, `"client":"door"`, `"topic":"new"`)
	s.Interrupt(t)
}
