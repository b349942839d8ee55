package http_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	authhttp "github.com/shoalmq/shoal/auth/http"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// deployment is a broker whose service allows everything, until a test sets its answer about ann.
type deployment struct {
	t        *testing.T
	b        *shoal.Broker
	status   atomic.Int64 // for ann, unless it is 0
	asked    atomic.Int64 // about ann
	ann, bob *mqtttest.Client
}

// rechecked is the time after which the broker has asked about each client again.
const rechecked = 125 * time.Second

const allRules = `[{"allow":"both","topic":"#"}]`

func deploy(t *testing.T, cfg authhttp.Config, test func(*testing.T, *deployment)) {
	synctest.Test(t, func(t *testing.T) {
		d := &deployment{t: t}
		service := httptest.NewTestServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			f := fields(t, r)
			if f["name"] == "ann" || f["user_name"] == "ann" {
				d.asked.Add(1)
				if status := int(d.status.Load()); status != 0 {
					w.WriteHeader(status)
					return
				}
			}
			switch {
			case r.URL.Path == "/acl" && !cfg.PerTopic:
				fmt.Fprint(w, allRules)
			case cfg.ACLURL == "":
				fmt.Fprintf(w, `{"result":"allow","rules":%s}`, allRules)
			default:
				w.WriteHeader(http.StatusNoContent)
			}
		}))
		silent := slog.New(slog.DiscardHandler)
		cfg.AuthURL, cfg.Source.Logger = "http://127.0.0.1/auth", silent
		a, err := authhttp.NewWithDial(cfg, service.Client().Transport.(*http.Transport).DialContext)
		require.NoError(t, err)
		d.b, err = shoal.New(shoal.WithAuthenticator(a), shoal.WithMemoryOnly(), shoal.WithLogger(silent))
		require.NoError(t, err)
		require.NoError(t, d.b.Start(t.Context()))
		t.Cleanup(func() {
			require.NoError(t, d.b.Shutdown(context.Background()))
			require.NoError(t, a.Close())
		})
		d.ann, d.bob = d.connect("ann"), d.connect("bob")
		d.bob.Subscribe(1, "will/#")
		for _, qos := range []packets.QoS{0, 1} {
			d.ann.Publish(qos, "to/bob", "before")
			d.bob.ExpectPublish("to/bob", "before")
			d.bob.Publish(qos, "to/ann", "before")
			d.ann.ExpectPublish("to/ann", "before")
		}
		test(t, d)
	})
}

func (d *deployment) connect(name string) *mqtttest.Client {
	conn, err := d.b.Dial(d.t.Context())
	require.NoError(d.t, err)
	c := mqtttest.New(d.t, conn, packets.V5)
	c.Timeout = time.Minute
	c.Connect(&packets.Connect{
		ClientID: name, CleanStart: true, UserName: packets.Some(name), Password: []byte("x"),
		Will: &packets.Will{TopicName: "will/" + name, QoS: 1},
	})
	c.Subscribe(1, "to/"+name)
	return c
}

// requireNothingPasses sends messages of both QoS in both directions. ann stays connected.
func (d *deployment) requireNothingPasses(payload string) {
	d.t.Helper()
	before := d.b.Metrics().Dropped[shoal.DropNotAuthorized]
	for _, qos := range []packets.QoS{0, 1} {
		d.ann.PublishAsync(&packets.Publish{TopicName: "to/bob", QoS: qos, Payload: []byte(payload)})
		require.False(d.t, d.bob.Publish(qos, "to/ann", payload).IsError())
	}
	d.bob.ExpectNothing(rechecked)
	d.ann.Send(&packets.PingReq{})
	d.ann.Expect(packets.TypePingResp)
	d.ann.ExpectQuiet()
	require.EqualValues(d.t, 2, d.b.Metrics().Dropped[shoal.DropNotAuthorized]-before)
}

// receiveBetweenAcks returns the next message for ann.
func (d *deployment) receiveBetweenAcks() *packets.Publish {
	for {
		if p, ok := d.ann.Next().(*packets.Publish); ok {
			return p
		}
	}
}

var waysToAsk = map[string]authhttp.Config{
	"rules":     {ACLURL: "http://127.0.0.1/acl"},
	"stale":     {ACLURL: "http://127.0.0.1/acl", Source: source.Config{WhenDown: source.Stale}},
	"allow":     {ACLURL: "http://127.0.0.1/acl", Source: source.Config{WhenDown: source.Allow}},
	"per topic": {ACLURL: "http://127.0.0.1/acl", PerTopic: true},
	"review":    {ReviewURL: "http://127.0.0.1/review"},
	"exists":    {ExistsURL: "http://127.0.0.1/exists"},
}

func TestNothingPassesAfterNotFound(t *testing.T) {
	for name, cfg := range waysToAsk {
		t.Run(name, func(t *testing.T) {
			deploy(t, cfg, func(t *testing.T, d *deployment) {
				d.status.Store(http.StatusNotFound)
				time.Sleep(rechecked)
				d.requireNothingPasses("first")
				status, err := d.b.ClusterStatus(t.Context())
				require.NoError(t, err)
				require.Contains(t, strings.Join(status.Problems, "\n"), "404")

				d.status.Store(http.StatusServiceUnavailable) // an outage is no decision either
				if cfg.Source.WhenDown == source.Allow {
					d.status.Store(http.StatusNotFound)
				}
				d.requireNothingPasses("second")

				d.status.Store(0)
				began := time.Now()
				for _, payload := range []string{"first", "second"} {
					for _, p := range []*packets.Publish{d.bob.Receive(), d.receiveBetweenAcks()} {
						require.Equal(t, payload, string(p.Payload))
						require.EqualValues(t, 1, p.QoS)
					}
				}
				require.Less(t, time.Since(began), 5*time.Second)
				d.bob.ExpectNoMessage(rechecked)
			})
		})
	}
}

func TestOnlyAnOverloadedServiceLeavesPermissionsInForce(t *testing.T) {
	for status, keeps := range map[int]bool{
		400: false, 410: false, 422: false, 408: true, 429: true, 500: true, 503: true,
	} {
		t.Run(strconv.Itoa(status), func(t *testing.T) {
			deploy(t, waysToAsk["rules"], func(_ *testing.T, d *deployment) {
				d.status.Store(int64(status))
				time.Sleep(rechecked)
				if !keeps {
					d.requireNothingPasses("after")
					return
				}
				d.ann.Publish(1, "to/bob", "after")
				d.bob.ExpectPublish("to/bob", "after")
				d.bob.Publish(1, "to/ann", "after")
				d.ann.ExpectPublish("to/ann", "after")
			})
		})
	}
}

func TestDenialAfterNotFoundEndsTheWait(t *testing.T) {
	deploy(t, waysToAsk["rules"], func(t *testing.T, d *deployment) {
		d.status.Store(http.StatusNotFound)
		time.Sleep(rechecked)
		d.requireNothingPasses("first")
		d.status.Store(http.StatusForbidden)
		require.Equal(t, packets.NotAuthorized, mqtttest.Expect[*packets.PubAck](d.ann).ReasonCode)
		d.ann.ExpectNothing(rechecked)
		d.bob.ExpectQuiet()
	})
}

func TestWillWaitsAfterNotFound(t *testing.T) {
	for name, cfg := range waysToAsk {
		t.Run(name, func(t *testing.T) {
			deploy(t, cfg, func(_ *testing.T, d *deployment) {
				d.status.Store(http.StatusNotFound)
				time.Sleep(rechecked)
				d.ann.Close()
				d.bob.ExpectNothing(rechecked)
				d.status.Store(0)
				time.Sleep(time.Minute)
				d.bob.ExpectPublish("will/ann", "")
			})
		})
	}
}

func TestNotFoundIsNotAskedForEachMessage(t *testing.T) {
	for _, name := range []string{"rules", "review"} {
		deploy(t, waysToAsk[name], func(t *testing.T, d *deployment) {
			d.status.Store(http.StatusNotFound)
			time.Sleep(rechecked)
			before := d.asked.Load()
			for i := range 1000 {
				d.ann.Publish(0, "to/"+strconv.Itoa(i%10), "")
				d.bob.Publish(0, "to/ann", "")
				time.Sleep(10 * time.Millisecond)
			}
			require.Less(t, d.asked.Load()-before, int64(25), name)

			time.Sleep(rechecked)
			before = d.asked.Load()
			time.Sleep(10 * time.Minute)
			require.Less(t, d.asked.Load()-before, int64(25), "while no message waits")
		})
	}
}

func TestOtherMembersGetTheShareOfAUserThatIsNotFound(t *testing.T) {
	deploy(t, waysToAsk["rules"], func(t *testing.T, d *deployment) {
		d.ann.Subscribe(1, "$share/workers/jobs")
		d.bob.Subscribe(1, "$share/workers/jobs")
		d.status.Store(http.StatusNotFound)
		time.Sleep(rechecked)
		for range 2 {
			for range 10 {
				require.NoError(t, d.b.Publish(t.Context(), shoal.Message{TopicName: "jobs", QoS: 1}))
			}
			require.Equal(t, 10, d.bob.Count(5*time.Second))
		}
		d.status.Store(0)
		time.Sleep(rechecked)
		for range 10 {
			require.NoError(t, d.b.Publish(t.Context(), shoal.Message{TopicName: "jobs", QoS: 1}))
		}
		require.Equal(t, 5, d.ann.Count(5*time.Second))
	})
}
