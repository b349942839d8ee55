//go:build integration

package kafka_test

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/kafka"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testports"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// TestStrictKafka runs against a real Kafka that creates no topics, as managed ones do.
func TestStrictKafka(t *testing.T) {
	longtest.Only(t, "a real Kafka starts twice")
	k := testservers.StrictKafka(t, authtest.NewAuthority(t).Issue(t, nil))
	brokers := []string{k.Addr()}
	cases := maps.Clone(kafkaCases)
	cases["cannot connect"] = func(t *testing.T, _ []string) { cannotConnect(t, k.SASLAddr, k.TLSAddr) }
	cases["denied beside another"] = func(t *testing.T, brokers []string) {
		admin := open(t, brokers)
		createTopic(t, admin, "beside.allowed")
		createTopic(t, admin, "beside.denied")
		deniedBesideAnother(t, brokers, deny(t, admin, kmsg.ACLResourceTypeTopic, "beside.denied"))
	}
	cases["too few replicas"] = func(t *testing.T, brokers []string) {
		tooFewReplicas(t, brokers, lackReplica(t, k, "replicas"))
	}
	cases["reading is denied"] = readingIsDenied
	cases["time is too old"] = timeIsTooOld
	cases["node is killed"] = nodeIsKilled
	together(t, brokers, cases)
	bridgetest.RunInbound(t, func(t *testing.T) bridgetest.Source {
		s := source(t, brokers)
		s.Away = func(testing.TB) { k.Kill() }
		s.Back = func(testing.TB) { k.Start() }
		return s
	})
}

// deny leaves all clients only the right to describe a resource, until allow is called.
func deny(t *testing.T, f *far, kind kmsg.ACLResourceType, name string) (allow func()) {
	t.Helper()
	grant := func(operation kmsg.ACLOperation) {
		req := kmsg.NewPtrCreateACLsRequest()
		req.Creations = []kmsg.CreateACLsRequestCreation{{
			ResourceType: kind, ResourceName: name, Principal: "User:*", Host: "*",
			ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Operation:           operation, PermissionType: kmsg.ACLPermissionTypeAllow,
		}}
		resp, err := req.RequestWith(t.Context(), f.cl)
		require.NoError(t, err)
		require.NoError(t, kerr.ErrorForCode(resp.Results[0].ErrorCode))
		// The broker applies changes in their order, so it has the ACL when it has a later topic.
		createTopic(t, f, fmt.Sprint("after-", name, "-", operation))
	}
	grant(kmsg.ACLOperationDescribe)
	return func() { grant(kmsg.ACLOperationAll) }
}

// lackReplica creates a topic that needs two replicas, one of them on a broker that never starts.
func lackReplica(t *testing.T, k *testservers.KafkaServer, name string) (mend func()) {
	t.Helper()
	controller, err := kgo.NewClient(kgo.SeedBrokers(k.ControllerAddr))
	require.NoError(t, err)
	defer controller.Close()
	ask := kmsg.NewPtrApiVersionsRequest()
	ask.ClientSoftwareName, ask.ClientSoftwareVersion = "test", "1"
	versions, err := ask.RequestWith(t.Context(), controller.SeedBrokers()[0])
	require.NoError(t, err)
	require.NoError(t, kerr.ErrorForCode(versions.ErrorCode))
	register := kmsg.NewPtrBrokerRegistrationRequest()
	register.BrokerID = 2
	register.ClusterID = testservers.KafkaClusterID
	register.IncarnationID = [16]byte{2}
	register.LogDirs = [][16]byte{{2, 2}}
	register.Listeners = []kmsg.BrokerRegistrationRequestListener{
		{Name: "PLAINTEXT", Host: "127.0.0.1", Port: uint16(testports.Reserve(t, 1)[0])},
	}
	for _, f := range versions.SupportedFeatures {
		register.Features = append(register.Features, kmsg.BrokerRegistrationRequestFeature{
			Name: f.Name, MinSupportedVersion: f.MinVersion, MaxSupportedVersion: f.MaxVersion,
		})
	}
	registered, err := register.RequestWith(t.Context(), controller.SeedBrokers()[0])
	require.NoError(t, err)
	require.NoError(t, kerr.ErrorForCode(registered.ErrorCode))

	admin := open(t, []string{k.Addr()})
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{
		Topic: name, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{1, 2}}},
		Configs:           []kmsg.CreateTopicsRequestTopicConfig{{Name: "min.insync.replicas", Value: new("2")}},
	}}
	created, err := create.RequestWith(t.Context(), admin.cl)
	require.NoError(t, err)
	require.NoError(t, kerr.ErrorForCode(created.Topics[0].ErrorCode))
	return func() {
		alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
		alter.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "min.insync.replicas", Value: new("1")}},
		}}
		altered, err := alter.RequestWith(t.Context(), admin.cl)
		require.NoError(t, err)
		require.NoError(t, kerr.ErrorForCode(altered.Resources[0].ErrorCode))
	}
}

func readingIsDenied(t *testing.T, brokers []string) {
	const name = "secret"
	admin := open(t, brokers)
	createTopic(t, admin, name)
	admin.send(t, &kgo.Record{Topic: name, Value: []byte("at last")})
	allowGroup := deny(t, admin, kmsg.ACLResourceTypeGroup, "readers")
	allowTopic := deny(t, admin, kmsg.ACLResourceTypeTopic, name)
	b := start(t, kafka.Config{Brokers: brokers, In: []kafka.In{{
		Topics: []string{name}, Group: "readers", Topic: "in", FromStart: true,
	}}})
	next := collect(t, b, "in")
	awaitProblem(t, b, "GROUP_AUTHORIZATION_FAILED", `"secret"`)
	allowGroup()
	awaitProblem(t, b, "TOPIC_AUTHORIZATION_FAILED", `"secret"`, "lag 1")
	allowTopic()
	require.Equal(t, "at last", string(next().Payload))
	awaitProblem(t, b)
}

// A topic that refuses the time of arrival gets the time of sending.
func timeIsTooOld(t *testing.T, brokers []string) {
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers, Out: []kafka.Out{{Filters: []string{"a"}, Topic: "recent"}},
	}))
	publish(t, b, "a", 10)
	bridgetest.Eventually(t, "they have waited", func() bool { return b.Bridges()[0].OldestAge > 5*time.Second })
	createTopic(t, open(t, brokers), "recent", "message.timestamp.before.max.ms=4000")
	open(t, brokers, "recent").await(t, 10)
	require.Zero(t, b.Bridges()[0].SetAside)
}

// All nodes read, and each can keep a dead letter. The others take the partitions of one that fails.
func nodeIsKilled(t *testing.T, brokers []string) {
	const topic = "nodes"
	admin := open(t, brokers)
	createTopic(t, admin, topic)
	c := clustertest.New(t, 3, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithBridge(kafka.New(kafka.Config{
			Brokers: brokers, Out: []kafka.Out{{Filters: []string{"out"}, Topic: topic}},
			In: []kafka.In{{Topics: []string{topic}, Group: topic, Topic: "in/${key}", FromStart: true}},
		}))}
	}))
	for i := range 10 {
		admin.send(t, &kgo.Record{Topic: topic, Key: fmt.Append(nil, "#", i)})
	}
	q := shoal.DeadLetterQuery{Bridge: "kafka"}
	bridgetest.Eventually(t, "the records are dead letters", func() bool {
		counts, err := c.Node(0).Broker().CountDeadLetters(t.Context(), q)
		return err == nil && counts.Count >= 10
	})
	var reader int
	bridgetest.Eventually(t, "a node has counted them", func() bool {
		reader = slices.IndexFunc([]int{0, 1, 2}, func(i int) bool { return c.Node(i).Broker().Bridges()[0].SetAside > 0 })
		return reader >= 0
	})
	survivor := c.Node((reader + 1) % 3).Broker()
	next := collect(t, survivor, "in/#")
	c.Kill(reader)
	for i := range 10 {
		admin.send(t, &kgo.Record{Topic: topic, Key: []byte(strconv.Itoa(i))})
	}
	for got := make(map[string]bool); len(got) < 10; {
		got[next().TopicName] = true
	}
	bridgetest.Eventually(t, "the dead letters are still kept", func() bool {
		counts, err := survivor.CountDeadLetters(t.Context(), q)
		return err == nil && counts.Count >= 10
	})
}
