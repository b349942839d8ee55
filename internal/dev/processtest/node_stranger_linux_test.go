//go:build integration

package processtest

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// zones are hosts with one disposable replica each.
type zones struct {
	t        *testing.T
	net      *programtest.Switch
	url      string // of Redis
	name     string // of the cluster
	replicas map[int]*programtest.Process
}

func newZones(t *testing.T, hosts int) *zones {
	t.Helper()
	longtest.Only(t, "real processes wait for leases")
	z := &zones{t: t, net: programtest.StartSwitch(t, hosts, 1), replicas: make(map[int]*programtest.Process)}
	z.name = "production"
	if z.net == nil {
		t.Skip("it needs network namespaces")
	}
	return z
}

func (z *zones) host(zone int) testservers.Host {
	return testservers.Host{
		IP:      z.net.IP(zone),
		Command: func(path string, args ...string) *exec.Cmd { return z.net.Command(zone, path, args...) },
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return z.net.DialContext(ctx, zone, addr)
		},
	}
}

// redis starts a Redis server that stores nothing.
func (z *zones) redis(zone int) *testservers.Server {
	return z.host(zone).Redis(z.t, "--protected-mode", "no", "--repl-diskless-sync-delay", "0",
		"--appendonly", "no")
}

func (z *zones) start(zones ...int) {
	for _, zone := range zones {
		z.replicas[zone] = shoal.StartBy(z.t, z.host(zone).Command, "-disposable", "-storage", z.url,
			"-cluster-name", z.name, "-bind-ip", z.net.IP(zone), "-tcp", "127.0.0.1:1883",
			"-ws", "", "-http", "127.0.0.1:8080", "-secret-file", noSecret(z.t))
	}
}

// cut cuts the links between one zone and some others, or fixes them.
func (z *zones) cut(cut bool, zone int, others ...int) {
	for _, other := range others {
		z.net.Cut(zone, other, cut)
		z.net.Cut(other, zone, cut)
	}
}

// readiness returns the answer of /readyz.
func (z *zones) readiness(zone int) (ready bool, text string) {
	dial := z.host(zone).Dial
	web := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr) },
	}}
	request, err := http.NewRequestWithContext(z.t.Context(), http.MethodGet, "http://127.0.0.1:8080/readyz", nil)
	require.NoError(z.t, err)
	response, err := web.Do(request)
	if err != nil {
		return false, err.Error()
	}
	defer func() { _ = response.Body.Close() }()
	body, _ := io.ReadAll(response.Body)
	return response.StatusCode == http.StatusOK, string(body)
}

func (z *zones) awaitReady(zones ...int) {
	z.t.Helper()
	for _, zone := range zones {
		require.EventuallyWithT(z.t, func(t *assert.CollectT) {
			ready, text := z.readiness(zone)
			require.True(t, ready, "zone %d: %s", zone, text)
		}, timelimit.Of(time.Minute), 100*time.Millisecond)
	}
}

// connect tries until a replica accepts the client.
func (z *zones) connect(zone int, id string, expiry uint32) *mqtttest.Client {
	z.t.Helper()
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		conn, err := z.host(zone).Dial(z.t.Context(), "127.0.0.1:1883")
		require.NoError(z.t, err)
		c := mqtttest.New(z.t, conn, packets.V5)
		c.Timeout = 20 * time.Second
		ack := c.TryConnect(&packets.Connect{
			ClientID: id, Properties: packets.Properties{SessionExpiryInterval: packets.Some(expiry)},
		})
		if ack != nil && !ack.ReasonCode.IsError() {
			return c
		}
		c.Close()
		require.Less(z.t, time.Since(began), time.Minute, "zone %d refuses %s", zone, id)
	}
}

// leaveSession leaves a session that collects the messages of publish.
func (z *zones) leaveSession(zone int) {
	c := z.connect(zone, "collector", 3600)
	c.Subscribe(1, "t")
	c.Disconnect()
}

// publish has a replica acknowledge the retained messages with the numbers from up to end.
func (z *zones) publish(zone, from, end int) {
	z.t.Helper()
	began := time.Now()
	c := z.connect(zone, "publisher", 0)
	for n := from; n < end; {
		c.PublishAsync(&packets.Publish{
			TopicName: "t", QoS: 1, Retain: true, Payload: []byte(strconv.Itoa(n)),
		})
		switch p := c.Next().(type) {
		case *packets.PubAck:
			require.False(z.t, p.ReasonCode.IsError(), "message %d: %v", n, p.ReasonCode)
			n++
		case *packets.Disconnect: // the store has failed for longer than a message waits
			require.Equal(z.t, packets.ServerBusy, p.ReasonCode)
			require.Less(z.t, time.Since(began), time.Minute, "message %d is refused", n)
			c.Close()
			time.Sleep(100 * time.Millisecond)
			c = z.connect(zone, "publisher", 0)
		default:
			z.t.Fatalf("the publisher got %+v", p)
		}
	}
	c.Disconnect()
}

// requireInStore stops all replicas, and requires that a new one has the messages up to end.
func (z *zones) requireInStore(end int) {
	z.t.Helper()
	for _, replica := range z.replicas {
		replica.Interrupt(z.t)
	}
	z.start(0)
	z.awaitReady(0)
	c := z.connect(0, "collector", 3600)
	require.True(z.t, c.Ack.SessionPresent)
	for next := 0; next < end; {
		n, err := strconv.Atoi(string(c.Receive().Payload))
		require.NoError(z.t, err)
		require.LessOrEqual(z.t, n, next, "a message is missing") // a refused one may come twice
		next = max(next, n+1)
	}
	reader := z.connect(0, "reader", 0)
	reader.Subscribe(0, "t")
	reader.ExpectPublish("t", strconv.Itoa(end-1))
}

// Redis returns without its data, and a new replica reaches it before the others.
func TestRedisReturnsEmptyToANewReplica(t *testing.T) {
	for _, first := range []string{"watches it for", "serving clients"} {
		t.Run("until it says "+first, func(t *testing.T) {
			t.Parallel()
			const store, newcomer = 4, 3
			z := newZones(t, 5)
			redis := z.redis(store)
			z.url = "redis://" + redis.Addr()
			z.start(0, 1, 2)
			z.awaitReady(0, 1, 2)
			z.leaveSession(1)
			z.publish(2, 0, 100)

			z.cut(true, store, 0, 1, 2)
			redis.Kill()
			redis.Start()
			z.start(newcomer)
			z.replicas[newcomer].Await(t, first)
			time.Sleep(2 * time.Second)
			z.cut(false, store, 0, 1, 2)

			z.replicas[newcomer].Await(t, "founder=false")
			z.awaitReady(0, 1, 2, newcomer)
			z.publish(newcomer, 100, 110)
			z.requireInStore(110)
		})
	}
}

// Three zones each have a replica, a Redis and a sentinel. The zone of the primary is cut off.
func TestZoneOfThePrimaryIsCutOff(t *testing.T) {
	t.Parallel()
	z := newZones(t, 3)
	primary := z.redis(0)
	z.redis(1).Follow(primary)
	z.redis(2).Follow(primary)
	var sentinels []*testservers.Server
	for zone := range 3 {
		sentinels = append(sentinels, z.host(zone).Sentinel(t, primary, 2))
	}
	for _, s := range sentinels {
		require.Eventually(t, func() bool {
			return strings.Contains(s.RedisInfo("sentinel"), "slaves=2,sentinels=3")
		}, timelimit.Of(time.Minute), 100*time.Millisecond)
	}
	z.url = fmt.Sprintf("redis://%s?master_set=main&addr=%s&addr=%s", sentinels[0].Addr(),
		sentinels[1].Addr(), sentinels[2].Addr())
	z.start(0, 1, 2)
	z.awaitReady(0, 1, 2)
	z.leaveSession(1)
	z.publish(0, 0, 10)

	z.cut(true, 0, 1, 2)
	z.publish(2, 10, 110)
	z.replicas[0].Await(t, "has lost all its replicas")
	ready, _ := z.readiness(0)
	require.False(t, ready)
	z.cut(false, 0, 1, 2)

	z.awaitReady(0, 1, 2)
	z.publish(0, 110, 120)
	z.requireInStore(120)
}

// A replica with another name stays out, until the name is deleted as docs/redis.md says.
func TestClusterIsRenamed(t *testing.T) {
	t.Parallel()
	z := newZones(t, 1)
	redis := z.redis(0)
	z.url = "redis://" + redis.Addr()
	z.start(0)
	z.awaitReady(0)
	z.leaveSession(0)
	z.publish(0, 0, 1)
	z.replicas[0].Interrupt(t)

	z.name = "renamed"
	z.start(0)
	z.replicas[0].Await(t, "give that its own redis.prefix or its own store; otherwise correct cluster.name")
	for _, command := range [][]string{
		{"ZREM", "shoal:{cluster}:order", "name"}, {"HDEL", "shoal:{cluster}:entries", "name"},
	} {
		answer, err := redis.Redis(command...)
		require.NoError(t, err)
		require.Equal(t, ":1", answer)
	}
	z.awaitReady(0)
	z.requireInStore(1)
}
