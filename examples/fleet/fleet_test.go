//go:build integration

package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

var program = &programtest.Binary{Name: "fleet", Main: func(args []string) int {
	if err := serve(args); err != nil {
		log.Print(err)
		return 1
	}
	return 0
}}

func TestMain(m *testing.M) { programtest.Main(m, program) }

// site is three nodes of the application.
type site struct {
	dial          func(node int) (net.Conn, error)
	command       func(node int, path string) (reply string)
	kill, restart func(node int)
}

func application(f *fleet, options []shoal.Option) clustertest.Application {
	return clustertest.Application{Options: options, Run: func(ctx context.Context, _ *shoal.Broker) error {
		<-ctx.Done()
		f.db.Close()
		return nil
	}}
}

func TestInClustertest(t *testing.T) {
	server := testservers.Postgres(t)
	var fleets [3]*fleet
	c := clustertest.New(t, 3, clustertest.WithApplication(func(node int) clustertest.Application {
		f, err := newFleet(t.Context(), urlOf(server))
		require.NoError(t, err)
		fleets[node] = f
		return application(f, f.options())
	}))
	scenario(t, server, site{
		dial: func(node int) (net.Conn, error) { return c.DialContext(t.Context(), node) },
		command: func(node int, path string) string {
			w := httptest.NewRecorder()
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, strings.NewReader("unlock"))
			new(fleet).api(c.Node(node).Broker()).ServeHTTP(w, r)
			return w.Body.String()
		},
		kill: c.Kill, restart: c.Restart,
	})
	for tenant, want := range map[string]string{"acme": `devices/door/reading "150"`, "beta": "^$", "+": "tenant"} {
		w := httptest.NewRecorder()
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/tenants/"+tenant+"/readings", nil)
		fleets[1].api(c.Node(1).Broker()).ServeHTTP(w, r)
		require.Regexp(t, want, w.Body.String())
	}
	letters, err := c.Node(1).Broker().CountDeadLetters(t.Context(),
		shoal.DeadLetterQuery{Bridge: "subscription/readings"})
	require.NoError(t, err)
	require.Len(t, letters.Reasons, 1)
	require.Equal(t, "the reading is not a number", letters.Reasons[0].Reason)
}

func TestRemovedDeviceLeaves(t *testing.T) {
	server := testservers.Postgres(t)
	var fleets [3]*fleet
	c := clustertest.New(t, 3, clustertest.WithApplication(func(node int) clustertest.Application {
		f, err := newFleet(t.Context(), urlOf(server))
		require.NoError(t, err)
		fleets[node] = f
		return application(f, f.options())
	}))
	f, b := fleets[0], c.Node(0).Broker()
	_, err := f.db.Exec(t.Context(), `INSERT INTO devices (tenant, id, token_hash)
		VALUES ('acme', 'door', sha256('secret')), ('acme', 'lamp', sha256('secret'))`)
	require.NoError(t, err)
	s := site{dial: func(node int) (net.Conn, error) { return c.DialContext(t.Context(), node) }}
	door := s.loginWith(t, packets.V5, 1, "door", "secret")
	lamp := s.loginWith(t, packets.V5, 2, "lamp", "secret")

	require.NoError(t, f.remove(t.Context(), b, "acme", "door"))
	door.ExpectDisconnect(packets.NotAuthorized)
	require.True(t, s.login(t, 1, "door", "secret").Ack.ReasonCode.IsError())
	require.True(t, lamp.Connected())

	_, err = f.db.Exec(t.Context(), "UPDATE devices SET token_hash = sha256('new')")
	require.NoError(t, err)
	b.InvalidateAuthorization()
	lamp.ExpectDisconnect(packets.NotAuthorized)
}

// processes are three nodes as processes.
type processes struct {
	t         testing.TB
	database  *testservers.Server
	dir       string
	token     string
	addresses []string
	nodes     [3]*programtest.Process
}

func startProcesses(t testing.TB) *processes {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("it needs several addresses of the loopback interface")
	}
	p := &processes{t: t, database: testservers.Postgres(t), dir: t.TempDir(), token: clusterapi.NewSecret()}
	network := fmt.Sprintf("127.%d.%d.", 1+rand.IntN(250), rand.IntN(250))
	for node := range 3 {
		p.addresses = append(p.addresses, network+strconv.Itoa(node+1))
	}
	for node := range 3 {
		p.start(node)
	}
	return p
}

func (p *processes) start(node int) {
	p.nodes[node] = program.StartIn(p.t, p.dir, []string{"FLEET_TOKEN=" + p.token}, "-address", p.addresses[node],
		"-nodes", strings.Join(p.addresses, ","), "-database", urlOf(p.database))
}

func (p *processes) kill(node int) { p.nodes[node].Kill() }

func (p *processes) dial(node int) (net.Conn, error) {
	return new(net.Dialer).DialContext(p.t.Context(), "tcp", p.addresses[node]+":1883")
}

func TestWithProcesses(t *testing.T) {
	longtest.Only(t, "it is the same scenario")
	p := startProcesses(t)
	scenario(t, p.database, site{
		dial: p.dial,
		command: func(node int, path string) string {
			r, err := http.NewRequestWithContext(t.Context(), http.MethodPost,
				"http://"+p.addresses[node]+":8080"+path, strings.NewReader("unlock"))
			require.NoError(t, err)
			r.Header.Set("Authorization", "Bearer "+p.token)
			response, err := new(http.Transport{DisableKeepAlives: true}).RoundTrip(r)
			if err != nil {
				return err.Error()
			}
			defer response.Body.Close()
			body, _ := io.ReadAll(response.Body)
			return string(body)
		},
		kill: p.kill, restart: p.start,
	})
	p.nodes[0].Interrupt(t)
}

func urlOf(server *testservers.Server) string {
	return "postgres://postgres@" + server.Addr() + "/postgres"
}

// login connects a device with MQTT 3.1.1. It tries again while the node is not available.
func (s site) login(t *testing.T, node int, id, token string) *mqtttest.Client {
	t.Helper()
	return s.loginWith(t, packets.V311, node, id, token)
}

func (s site) loginWith(t *testing.T, v packets.Version, node int, id, token string,
) (device *mqtttest.Client) {
	t.Helper()
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		require.Less(t, time.Since(began), time.Minute, "node %d is not available", node)
		conn, err := s.dial(node)
		if err != nil {
			continue
		}
		device = mqtttest.New(t, conn, v)
		device.Timeout = 30 * time.Second
		ack := device.TryConnect(&packets.Connect{
			ClientID: id, UserName: packets.Some("acme/" + id), Password: []byte(token),
		})
		if ack.ReasonCode != packets.ServerUnavailable {
			return device
		}
	}
}

// scenario kills nodes while readings wait for the database. The long test kills each of them, so
// also the one that stores readings and the one that watches presence.
func scenario(t *testing.T, server *testservers.Server, s site) {
	t.Helper()
	f, err := newFleet(t.Context(), urlOf(server))
	require.NoError(t, err)
	defer f.db.Close()
	_, err = f.db.Exec(t.Context(), `INSERT INTO devices (tenant, id, token_hash)
		VALUES ('acme', 'door', sha256('secret')), ('acme', 'lamp', sha256('secret')), ('beta', 'door', sha256('other'))`)
	require.NoError(t, err)
	require.True(t, s.login(t, 0, "door", "other").Ack.ReasonCode.IsError())

	answerRequest(t, s)

	const online = "SELECT coalesce(string_agg(id, ' ' ORDER BY id), '') FROM devices WHERE online"
	sent := 0
	for victim := range longtest.Or(t, 1, 3) {
		other := (victim + 1) % 3
		s.login(t, victim, "lamp", "secret")
		door := s.login(t, other, "door", "secret")
		door.Subscribe(1, "devices/door/command/+")
		require.False(t, door.MaySubscribe("devices/lamp/command/+"))
		await(t, f.db, online, "door lamp")

		publish := func() {
			for range 50 {
				sent++
				door.Publish(1, "devices/door/reading", strconv.Itoa(sent))
			}
		}
		door.Publish(1, "devices/door/reading", "warm") // it is set aside, and the others pass
		require.Equal(t, "devices/door/reading/refused", door.NextPublish().TopicName)
		publish()
		if victim == 1 {
			server.Kill()
		}
		publish()
		s.kill(victim)
		publish()
		if victim == 1 {
			server.Start()
		}
		await(t, f.db, online, "door")
		await(t, f.db, "SELECT count(*) || ' ' || count(DISTINCT payload) FROM readings",
			fmt.Sprint(sent, " ", sent))

		reply := make(chan string, 1)
		go func() { reply <- s.command((victim+2)%3, "/tenants/acme/devices/door/command") }()
		command := door.NextPublish()
		for strings.HasSuffix(command.TopicName, "/refused") { // a failover may repeat the reading
			command = door.NextPublish()
		}
		door.Publish(1, strings.Replace(command.TopicName, "command", "reply", 1), "unlocked")
		require.Equal(t, "unlocked", <-reply)
		if longtest.Enabled(t) {
			s.restart(victim)
		}
	}
}

// answerRequest lets a device with MQTT 5 answer a Request, as far as Authorize allows that.
func answerRequest(t *testing.T, s site) {
	t.Helper()
	door := s.loginWith(t, packets.V5, 0, "door", "secret")
	defer door.Disconnect()
	door.Subscribe(1, "devices/door/request")
	reply := make(chan string, 1)
	go func() { reply <- s.command(1, "/tenants/acme/devices/door/request") }()
	request := door.NextPublish().Properties
	response := &packets.Publish{
		TopicName: request.ResponseTopic.Value, Payload: []byte("unlocked"), QoS: 1,
	}
	response.Properties.CorrelationData = request.CorrelationData
	require.Equal(t, packets.Success, door.PublishWith(response))
	require.Equal(t, "unlocked", <-reply)

	require.False(t, door.MaySubscribe(response.TopicName), "it reads the responses of others")
	require.Equal(t, packets.NotAuthorized, door.PublishRetained(1, response.TopicName, "kept"))
}

// await waits until a query has a result.
func await(t testing.TB, db *pgxpool.Pool, query, want string) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		var got string
		require.NoError(c, db.QueryRow(t.Context(), query).Scan(&got))
		require.Equal(c, want, got)
	}, 30*time.Second, 50*time.Millisecond, query)
}

// wiring has what names each of fleet.options if it is missing.
var wiring = []string{"WithAuthenticator", "tenants.Manager", "presence.Tracker", "stream", "service online", "service readings"}

func awaitProblem(t *testing.T, b *shoal.Broker, text string) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		status, err := b.ClusterStatus(t.Context())
		require.NoError(c, err)
		require.Contains(c, strings.Join(status.Problems, "\n"), text)
	}, time.Minute, 100*time.Millisecond)
}

func TestEachOptionThatOneNodeLacksIsNamed(t *testing.T) {
	longtest.Only(t, "it starts a cluster for each option")
	server := testservers.Postgres(t)
	create := func(without int) (*fleet, []shoal.Option) {
		f, err := newFleet(t.Context(), urlOf(server))
		require.NoError(t, err)
		options := f.options()
		require.Len(t, options, len(wiring))
		if without >= 0 {
			options = slices.Delete(options, without, without+1)
		}
		return f, options
	}
	f, options := create(0)
	defer f.db.Close()
	_, err := shoal.New(options...)
	require.ErrorContains(t, err, wiring[0])
	_, err = f.db.Exec(t.Context(), "INSERT INTO devices (tenant, id, token_hash) VALUES ('acme', 'door', sha256('secret'))")
	require.NoError(t, err)

	missing := 1
	var last *fleet // of the third node
	c := clustertest.New(t, 3, clustertest.WithApplication(func(node int) clustertest.Application {
		if node < 2 {
			return application(create(-1))
		}
		f, options := create(missing)
		last = f
		return application(f, options)
	}))
	s := site{dial: func(node int) (net.Conn, error) { return c.DialContext(t.Context(), node) }}
	for {
		// The first reading is published at the very first start, and none may be lost.
		door := s.login(t, 2, "door", "secret")
		door.Publish(1, "devices/door/reading", "21.5")
		await(t, f.db, "SELECT count(*)::text FROM readings WHERE tenant = 'acme' AND device = 'door'", strconv.Itoa(missing))
		awaitProblem(t, c.Node(0).Broker(), wiring[missing])
		if wiring[missing] == "tenants.Manager" {
			soon, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			require.ErrorContains(t, last.manager.Suspend(soon, "acme"), "shoal.WithHook")
			cancel()
		}
		missing++
		if missing == len(wiring) {
			break
		}
		c.Stop(2)
		c.Restart(2)
	}
	await(t, f.db, "SELECT count(*)::text FROM devices WHERE online", "1")
}
