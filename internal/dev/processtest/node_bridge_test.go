//go:build integration

package processtest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// comqtt's conf.yml works without changes, except for ports and addresses. It has its users and its
// storage in Redis, and a bridge to Kafka. The bridge sends what bridge-kafka.yml selects, and
// nothing else. -check accepts the file even if Kafka is not running.
//
// The file has required-acks: 0, so Kafka may lose what arrives while it creates the topic. The
// client therefore connects again until each kind of event has arrived.
func TestConfWithBridge(t *testing.T) {
	t.Parallel()
	dir := copyComqttFiles(t)
	kafka := startKafka(t)
	redis := testservers.Redis(t)
	_, err := redis.Redis("HSET", "comqtt-auth", "zhangsan", `'{"password":"321654","allow":true}'`)
	require.NoError(t, err)
	_, err = redis.Redis("HSET", "comqtt-acl:dev", "testtopic/#", "3")
	require.NoError(t, err)
	replace := func(name string, pairs ...string) {
		path := filepath.Join(dir, "config", name)
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		changed := strings.NewReplacer(pairs...).Replace(string(text))
		require.NotEqual(t, string(text), changed)
		require.NoError(t, os.WriteFile(path, []byte(changed), 0o600))
	}
	replace("auth-redis.yml", "127.0.0.1:6379", redis.Addr())
	replace("bridge-kafka.yml", "127.0.0.1:9092, 127.0.0.2:9092", kafka)
	require.NoError(t, os.CopyFS(filepath.Join(dir, "cmd", "config"),
		os.DirFS(filepath.Join(dir, "config"))))
	p := programtest.FreePorts(t, 8)
	env := []string{
		fmt.Sprintf("SHOAL_CLUSTER_MEMBERS=127.0.0.1:%d", p[0]), "SHOAL_REDIS_OPTIONS_ADDR=" +
			redis.Addr(),
		"SHOAL_CLUSTER_RAFT_DIR=" + filepath.Join(dir, "data"),
		fmt.Sprint("SHOAL_CLUSTER_BIND_PORT=", p[0]), fmt.Sprint("SHOAL_CLUSTER_RAFT_PORT=", p[1]),
		fmt.Sprint("SHOAL_CLUSTER_GRPC_PORT=", p[2]),
		fmt.Sprint("SHOAL_MQTT_TCP=:", p[3]), fmt.Sprint("SHOAL_MQTT_WS=:", p[4]),
		fmt.Sprint("SHOAL_MQTT_HTTP=:", p[5]),
		// The file is for a node that joins a cluster.
		"SHOAL_MQTT_QUIC=", "SHOAL_CLUSTER_RAFT_BOOTSTRAP=true",
	}
	conf := "--conf=./config/conf.yml"
	require.Zero(t, shoal.StartIn(t, dir, env, conf, "--check").Exit(t))

	running := shoal.StartIn(t, dir, env, conf)
	running.Await(t, "kafka-options.required-acks is 0")
	running.Await(t, "bridge to Kafka")
	running.Await(t, started)
	running.Await(t, "the bridge has taken over its session")
	consumer, err := kgo.NewClient(kgo.SeedBrokers(kafka),
		kgo.ConsumeTopics("comqtt"), kgo.AllowAutoTopicCreation(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	require.NoError(t, err)
	defer consumer.Close()
	seen := make(map[string]bool)
	for began := time.Now(); !seen["connect"] || !seen["publish"] || !seen["subscribe"]; {
		require.Less(t, time.Since(began), time.Minute, "%v", seen)
		client := programtest.ConnectURL(t,
			fmt.Sprintf("tcp://zhangsan:321654@127.0.0.1:%d", p[3]), "dev", false)
		client.Subscribe(1, "testtopic/31")
		client.Publish(1, "testtopic/3", "hello")
		client.Publish(1, "testtopic/4", "not concerned")
		client.Disconnect()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		records := consumer.PollRecords(ctx, 100).Records()
		cancel()
		for _, r := range records {
			text := string(r.Value)
			require.NotContains(t, text, "testtopic/4")
			require.Contains(t, text, `"clientid":"dev","username":"zhangsan"`)
			for _, action := range []string{"connect", "publish", "subscribe"} {
				seen[action] = seen[action] || strings.HasPrefix(text, `{"action":"`+action+`"`)
			}
		}
	}
	running.Interrupt(t)
}

// startKafka returns the address of a Kafka that creates topics when they are used. In the quick
// tests it is a fake, because a real one needs many seconds to start.
func startKafka(t *testing.T) string {
	t.Helper()
	if longtest.Enabled(t) {
		return testservers.Kafka(t).Addr()
	}
	fake, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.AllowAutoTopicCreation())
	require.NoError(t, err)
	t.Cleanup(fake.Close)
	return fake.ListenAddrs()[0]
}

// A command is published on one node, and its devices are on the two others.
func TestEventsOfDeliveriesOnThreeNodes(t *testing.T) {
	t.Parallel()
	url, await := receiver(t)
	nodes, _ := startNodes(t, write(t, "shoal.yml", builtinConf("")+
		`bridges: {receipts: {type: webhook, url: "`+url+`", all-tenants: true, delivery-filters: [commands/#]}}`))
	login := func(node int, name string) *mqtttest.Client {
		password := nodes[0].addUser(name, "--tenant", "acme", "--rule", "allow both #")
		return nodes[node].login(name, password, func(p *packets.Connect) {
			p.Properties.SessionExpiryInterval = packets.Some[uint32](3600)
		})
	}
	backend, door, gate := login(0, "backend"), login(1, "door"), login(2, "gate")
	door.Subscribe(1, "commands/door/#")
	gate.Subscribe(1, "commands/gate/#")
	gate.Disconnect()

	backend.Publish(1, "commands/door/1", "open")
	door.NextPublish()
	await(`"acknowledged"`, `"ownId":"door"`, `"tenant":"acme"`, "commands/door/1", `"payload":"b3Blbg=="`)
	backend.Publish(1, "commands/gate/2", "open")
	nodes[0].ctl(0, "clients", "delete", "gate", "--tenant", "acme", "--yes")
	await(`"dropped"`, `"ownId":"gate"`, "commands/gate/2", `"reason":"session_ended"`)
}
