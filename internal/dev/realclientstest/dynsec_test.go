//go:build integration

package realclientstest

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

type object = map[string]any

var (
	dynsecTopics  = []string{"a", "b", "a/a", "a/b", "b/a", "b/b", "a/b/c"}
	dynsecClients = []string{"u0", "u1", "u2", "u3", "u4", "u5"}
)

// randomDynamicSecurity returns a file with dynsecClients, and root, who may publish everything.
// All passwords are "pw".
func randomDynamicSecurity(random *rand.Rand) object {
	pick := func(words ...string) string { return words[random.IntN(len(words))] }
	withPriority := func(o object) object {
		if random.IntN(2) == 0 {
			o["priority"] = random.IntN(3) - 1
		}
		return o
	}
	links := func(key string, names ...string) []object {
		list := []object{}
		for _, i := range random.Perm(len(names))[:random.IntN(len(names))] {
			list = append(list, withPriority(object{key: names[i]}))
		}
		return list
	}
	client := func(name string, roles []object) object {
		return object{
			"username": name, "roles": roles, "salt": "MDEyMzQ1Njc4OWFi", "iterations": 101,
			"password": "vFbTB7Kf+gJLaly5vZjJVEn8l0QbC4MOGo84CxUMylg93aIeQWQJMp9tQfk5VldCj2oBULOWKYvvn1FCLgTk5g==",
		}
	}
	roleNames := []string{"r0", "r1", "r2", "r3"}
	roles := []object{{
		"rolename": "root", "acls": []object{{"acltype": "publishClientSend", "topic": "#", "allow": true}},
	}}
	for _, name := range roleNames {
		acls := []object{}
		seen := make(map[string]bool)
		for range 7 {
			kind := pick("publishClientSend", "publishClientReceive", "subscribePattern", "subscribeLiteral")
			topic := pick(dynsecTopics...)
			if kind != "subscribeLiteral" {
				topic = pick(topic, "#", "a/#", "a/+", "+/b")
			}
			if !seen[kind+topic] {
				seen[kind+topic] = true
				acls = append(acls, withPriority(object{"acltype": kind, "topic": topic, "allow": random.IntN(3) > 0}))
			}
		}
		roles = append(roles, object{"rolename": name, "acls": acls})
	}
	clients, groups := []object{client("root", []object{{"rolename": "root"}})}, []object{}
	for _, name := range dynsecClients {
		clients = append(clients, client(name, links("rolename", roleNames...)))
	}
	for _, name := range []string{"g1", "g0"} {
		groups = append(groups, object{
			"groupname": name, "roles": links("rolename", roleNames...),
			"clients": links("username", dynsecClients...),
		})
	}
	defaults := object{}
	for _, key := range []string{"publishClientSend", "publishClientReceive", "subscribe"} {
		if n := random.IntN(3); n < 2 {
			defaults[key] = n == 0
		}
	}
	return object{
		"clients": clients, "groups": groups, "roles": roles, "defaultACLAccess": defaults,
		"anonymousGroup": "g0",
	}
}

// TestDynamicSecurityMeansWhatItMeansToMosquitto compares what clients may publish and receive.
func TestDynamicSecurityMeansWhatItMeansToMosquitto(t *testing.T) {
	plugins, err := filepath.Glob("/usr/lib/*/mosquitto_dynamic_security.so")
	require.NoError(t, err)
	if len(plugins) == 0 {
		t.Skip("mosquitto's plugin for dynamic security is not installed")
	}
	for seed := range longtest.Or[uint64](t, 1, 40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			data, err := json.Marshal(randomDynamicSecurity(rand.New(rand.NewPCG(seed, 1))))
			require.NoError(t, err)
			path, policy := filepath.Join(t.TempDir(), "d.json"), filepath.Join(t.TempDir(), "p.yml")
			require.NoError(t, os.WriteFile(path, data, 0o600))
			require.NoError(t, os.WriteFile(policy, []byte("anonymous: true"), 0o600))
			old := testservers.Mosquitto(t, "set_tcp_nodelay true",
				"plugin "+plugins[0],
				"plugin_opt_config_file "+path)
			want := observeDynamicSecurity(t, old.Addr())

			users, err := builtin.New(builtin.Config{FirstUsers: []string{path, policy}, FilterOnDelivery: true})
			require.NoError(t, err)
			b, err := shoal.New(shoal.WithAuthenticator(users), shoal.WithListen("tcp://127.0.0.1:0"))
			require.NoError(t, err)
			users.Attach(b)
			require.NoError(t, b.Start(t.Context()))
			got := observeDynamicSecurity(t, b.Addrs()[0].String())
			require.NoError(t, b.Shutdown(t.Context()))
			require.NoError(t, users.Close())
			require.Equal(t, want, got, "%s", data)
		})
	}
}

func observeDynamicSecurity(t *testing.T, address string) (lines []string) {
	t.Helper()
	login := func(user string) *mqtttest.Client {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
		require.NoError(t, err)
		c := mqtttest.New(t, conn, packets.V5)
		p := &packets.Connect{ClientID: "c" + user, CleanStart: true}
		if user != "" {
			p.UserName = packets.Some(user)
			p.Password = []byte("pw")
		}
		c.Connect(p)
		return c
	}
	root := login("root")
	defer root.Disconnect()
	for _, user := range append([]string{""}, dynsecClients...) {
		for _, topic := range dynsecTopics {
			c := login(user) // mosquitto 2.0.11 may close the connection after a refusal
			if !c.Publish(1, topic, "m").IsError() {
				lines = append(lines, user+" writes "+topic)
			}
			c.Close()
		}
		c := login(user)
		for _, topic := range dynsecTopics {
			c.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: topic}}})
			root.Publish(1, topic, "m")
		}
		c.Quiesce()
		for _, p := range c.Stashed() {
			lines = append(lines, user+" reads "+p.TopicName)
		}
		c.Disconnect()
	}
	return lines
}
