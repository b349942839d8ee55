package behaviour_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/hook/sparkplug"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

const (
	nodeBirth    = "spBv1.0/G1/NBIRTH/E1"
	deviceBirth  = "spBv1.0/G1/DBIRTH/E1/D1"
	nodeDeath    = "spBv1.0/G1/NDEATH/E1"
	certificates = "$sparkplug/certificates/"
)

// aware returns the options of a Sparkplug Aware broker.
func aware(t *testing.T, c sparkplug.Config, more ...shoal.Option) func(int) []shoal.Option {
	return func(int) []shoal.Option {
		hook, err := sparkplug.New(c)
		require.NoError(t, err)
		return append([]shoal.Option{shoal.WithHook(hook)}, more...)
	}
}

// retainedOf returns the payloads of retained messages by their topics, when all nodes have them.
func retainedOf(t *testing.T, b *shoal.Broker, filter string) map[string]string {
	t.Helper()
	time.Sleep(time.Second)
	list, err := b.Retained(filter)
	require.NoError(t, err)
	found := make(map[string]string)
	for _, m := range list {
		found[m.TopicName] = string(m.Payload)
	}
	return found
}

func TestSparkplugBirthsAreRetained(t *testing.T) {
	kinds := []string{alone, inLog, sharedStore}
	forSites(t, kinds, func(t *testing.T, start func(func(int) []shoal.Option) *site) {
		s := start(aware(t, sparkplug.Config{}))
		live := s.client(2, "live", "host")
		live.Subscribe(1, "#")
		edge := s.login(0, packets.V311, "E1", "edge", nil)
		for _, m := range [][2]string{
			{nodeBirth, "first"},
			{nodeBirth, "second"},
			{"spBv1.0/G1/NDATA/E1", "data"},
			{"spBv1.0/G1/NBIRTH/E1/D1", "too many levels"},
			{"spBv1.0/G1/DBIRTH/E1", "too few levels"},
			{"other/G1/NBIRTH/E1", "another namespace"},
			{nodeDeath, "death"},
		} {
			edge.Publish(0, m[0], m[1])
			require.False(t, live.ExpectPublish(m[0], m[1]).Retain)
		}
		edge.Publish(0, "spBv1.0/secret/NBIRTH/E1", "denied")
		birth := shoal.Message{TopicName: deviceBirth, Payload: []byte("device")}
		require.NoError(t, s.node(1).Publish(t.Context(), birth))
		live.ExpectPublish(deviceBirth, "device")
		live.ExpectNoMessage(10 * time.Second)
		require.Equal(t, packets.NotAuthorized, live.PublishRetained(1, certificates+nodeBirth, "forged"))

		s.restart()
		require.Equal(t, map[string]string{
			certificates + nodeBirth: "second", certificates + deviceBirth: "device",
		}, retainedOf(t, s.node(0), "$sparkplug/#"))
		require.Empty(t, retainedOf(t, s.node(0), "#"))
		late := s.client(1, "late", "host")
		require.False(t, late.MaySubscribe(certificates+"spBv1.0/secret/#"))
		late.Subscribe(1, certificates+"spBv1.0/+/NBIRTH/+")
		require.True(t, late.ExpectPublish(certificates+nodeBirth, "second").Retain)
	})
}

// prefixUsers accepts everyone. A User Name is "tenant@mount".
type prefixUsers struct{}

func (prefixUsers) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	tenant, mount, _ := strings.Cut(c.UserName, "@")
	return &shoal.Principal{Name: c.UserName, Tenant: tenant, MountPoint: mount}, nil
}

func (prefixUsers) Authorize(context.Context, *shoal.AccessRequest) error { return nil }

// startAware starts a Sparkplug Aware broker with prefixUsers.
func startAware(t *testing.T, c sparkplug.Config, more ...shoal.Option) *site {
	s := &site{world: world{t: t}}
	s.single = clustertest.NewSite(t, func() clustertest.Application {
		options := aware(t, c, more...)(0)
		return clustertest.Application{Options: append(options, shoal.WithAuthenticator(prefixUsers{}))}
	}).Broker()
	return s
}

func TestSparkplugInTenantsAndMountPoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startAware(t, sparkplug.Config{Prefixes: []string{"sites/+", "+/+/+/+"}, AllTenants: true})
		users := []string{"@", "acme@", "beta@", "@sites/1", "@sites/2/", "acme@sites/1"}
		for i, user := range users {
			will := &packets.Will{TopicName: "_sparkplug/certificates/" + nodeBirth, Retain: true}
			edge := s.login(0, packets.V5, fmt.Sprint("edge", i), user, will)
			edge.Publish(0, nodeBirth, user)
			require.Equal(t, packets.NotAuthorized, edge.PublishRetained(1, certificates+nodeBirth, "forged"))
			edge.Close()
		}
		outsider := s.client(0, "outsider", "@")
		require.Equal(t, packets.NotAuthorized,
			outsider.PublishRetained(1, "sites/1/_sparkplug/certificates/"+nodeBirth, "forged"))
		unlisted := s.client(0, "unlisted", "@elsewhere")
		unlisted.Publish(1, nodeBirth, "unlisted")
		require.False(t, unlisted.MaySubscribe(certificates+"#"))
		require.Len(t, retainedOf(t, s.single, "#"), 2)

		for i, user := range users {
			host := s.client(0, fmt.Sprint("host", i), user)
			host.Subscribe(1, certificates+"#")
			require.True(t, host.ExpectPublish(certificates+nodeBirth, user).Retain)
			host.ExpectNoMessage(time.Second)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		s := startAware(t, sparkplug.Config{})
		s.client(0, "edge", "acme@").Publish(1, nodeBirth, "of a tenant")
		require.Zero(t, s.single.Metrics().RetainedMessages)
	})
	for _, prefix := range []string{"", "/", "a/#", "$SYS", "a+"} {
		_, err := sparkplug.New(sparkplug.Config{Prefixes: []string{prefix}})
		require.ErrorContains(t, err, "is invalid", prefix)
	}
}

func TestSparkplugKeepsNoOutdatedCertificateAtALimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startAware(t, sparkplug.Config{}, shoal.WithTotalLimits(shoal.TotalLimits{RetainedBytes: 2000}))
		host, edge := s.client(0, "host", "@"), s.client(0, "edge", "@")
		host.Subscribe(0, nodeBirth)
		edge.Publish(0, nodeBirth, "small")
		host.ExpectPublish(nodeBirth, "small")
		require.Len(t, retainedOf(t, s.single, "$sparkplug/#"), 1)
		large := strings.Repeat("x", 3000)
		edge.Publish(0, nodeBirth, large)
		host.ExpectPublish(nodeBirth, large)
		require.Empty(t, retainedOf(t, s.single, "$sparkplug/#"))
		require.EqualValues(t, 1, s.single.Metrics().Dropped[shoal.DropBrokerFull])
	})
}

// The cluster fetches births from a plant's broker, which also has one waiting while it is down.
func TestSparkplugBirthsThatABridgeBringsIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plant := clustertest.NewSite(t, func() clustertest.Application {
			return clustertest.Application{Options: []shoal.Option{shoal.WithAnonymous()}}
		})
		link := clustertest.NewLink(t, plant.DialContext)
		cloud := clustertest.New(t, 3, clustertest.WithDisk(), clustertest.WithBroker(func(i int) []shoal.Option {
			return aware(t, sparkplug.Config{}, shoal.WithAnonymous(), shoal.WithBridge(mqtt.New(mqtt.Config{
				Addresses: []string{"mqtt://plant"}, Dial: link.Dial, ClientID: "cloud",
				In: []mqtt.Rule{{Filter: "spBv1.0/#"}},
			})))(i)
		}))
		host := mqtttest.New(t, cloud.Dial(t, 1), packets.V5)
		host.Connect(&packets.Connect{ClientID: "host", CleanStart: true})
		host.Subscribe(0, "$sparkplug/#")
		time.Sleep(5 * time.Second)
		birth := shoal.Message{TopicName: nodeBirth, Payload: []byte("first")}
		require.NoError(t, plant.Broker().Publish(t.Context(), birth))
		host.ExpectPublish(certificates+nodeBirth, "first")
		host.ExpectNoMessage(time.Second) // only one node retains it

		for i := range 3 {
			cloud.Kill(i)
		}
		birth.Payload, birth.QoS = []byte("second"), 1
		require.NoError(t, plant.Broker().Publish(t.Context(), birth))
		for _, step := range []func(int){cloud.StartAgain, cloud.AwaitServing} {
			for i := range 3 {
				step(i)
			}
		}
		time.Sleep(10 * time.Second)
		require.Equal(t, map[string]string{certificates + nodeBirth: "second"},
			retainedOf(t, cloud.Node(2).Broker(), "$sparkplug/#"))
	})
}

func TestSparkplugDeathGetsTheTimeOfTheWill(t *testing.T) {
	const sequence = "\x12\x09\x0a\x05bdSeq\x58\x07" // a metric bdSeq with the value 7
	for _, c := range []struct {
		name, topic, will string
		stamps, isStamped bool
	}{
		{"replaced", nodeDeath, sequence + "\x08\x01", true, true},
		{"added", nodeDeath, sequence, true, true},
		{"by default", nodeDeath, sequence, false, false},
		{"another topic", "spBv1.0/STATE/host", sequence, true, false},
		{"JSON", nodeDeath, `{"bdSeq":7}`, true, false},
		{"cut short", nodeDeath, sequence[:5], true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := startAware(t, sparkplug.Config{StampDeaths: c.stamps})
				host := s.client(0, "host", "@")
				host.Subscribe(1, "spBv1.0/#")
				will := &packets.Will{TopicName: c.topic, Payload: []byte(c.will), QoS: 1}
				edge := s.login(0, packets.V311, "E1", "@", will)
				time.Sleep(time.Minute)
				edge.Close()
				want := c.will
				if c.isStamped {
					want = string(binary.AppendUvarint([]byte{0x08}, uint64(time.Now().UnixMilli()))) + sequence
				}
				host.ExpectPublish(c.topic, want)
			})
		})
	}
}
