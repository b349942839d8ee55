package behaviour_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/hook/devicetopics"
	"github.com/shoalmq/shoal/packets"
)

func withDeviceTopics(t *testing.T, kinds []string, c devicetopics.Config, test func(t *testing.T, s *site)) {
	t.Helper()
	hook, err := devicetopics.New(c)
	require.NoError(t, err)
	forSites(t, kinds, func(t *testing.T, start func(func(int) []shoal.Option) *site) {
		test(t, start(func(int) []shoal.Option { return []shoal.Option{shoal.WithHook(hook)} }))
	})
}

var oldTemperatures = devicetopics.Config{Rewrites: []devicetopics.Rewrite{
	{Client: "old/+/temp", Broker: "sensors/+/temperature"},
	{Client: "public/#", Broker: "secret/#"},
	{Client: "secret-name", Broker: "harmless"},
	{Client: "status", Broker: "devices/%c/status", For: devicetopics.Clients{Groups: []string{"g"}}},
}}

func TestMessagesComeUnderTheNameThatWasAskedFor(t *testing.T) {
	withDeviceTopics(t, []string{alone, inLog, sharedStore}, oldTemperatures, func(t *testing.T, s *site) {
		pub := s.client(0, "pub", "u")
		pub.PublishRetained(1, "old/a/temp", "retained")
		old := s.login(1, packets.V311, "old", "u", nil)
		member := s.client(2, "member", "u")
		fresh := s.client(2, "new", "u")
		old.Subscribe(1, "old/+/temp")
		old.ExpectPublish("old/a/temp", "retained")
		fresh.Subscribe(1, "sensors/+/temperature")
		fresh.ExpectPublish("sensors/a/temperature", "retained")
		p := &packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: "$share/g/old/b/temp", QoS: 1}}}
		p.Properties.SubscriptionIdentifiers = []uint32{7}
		member.SubscribeWith(p)
		for qos := range packets.QoS(2) {
			pub.Publish(qos, "sensors/b/temperature", "live")
			old.ExpectPublish("old/b/temp", "live")
			fresh.ExpectPublish("sensors/b/temperature", "live")
			require.Equal(t, []uint32{7}, member.ExpectPublish("old/b/temp", "live").Properties.SubscriptionIdentifiers)
		}
		x, err := s.node(0).Explain(t.Context(), shoal.ExplainRequest{ClientID: "old", Topic: "sensors/b/temperature"})
		require.NoError(t, err)
		require.Contains(t, x.Findings[1].Text, `gets the message as "old/b/temp"`)
		require.Zero(t, x.Matching[0].Identifier)
		x, err = s.node(0).Explain(t.Context(), shoal.ExplainRequest{ClientID: "old", Topic: "old/b/temp"})
		require.NoError(t, err)
		require.Contains(t, x.Summary, `is rewritten to "sensors/b/temperature"`)

		old.Disconnect()
		fresh.Disconnect()
		pub.Publish(1, "old/c/temp", "queued")
		var backup bytes.Buffer
		_, err = s.node(0).Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		s.restart()
		restored := newSite(t, alone, func(i int) []shoal.Option { return s.options(i)[:1] })
		_, err = restored.single.Restore(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		for _, at := range []*site{s, restored} {
			at.client(0, "new", "u").ExpectPublish("sensors/c/temperature", "queued")
			old = at.login(0, packets.V311, "old", "u", nil)
			old.ExpectPublish("old/c/temp", "queued")
			old.Unsubscribe("old/+/temp")
			at.client(1, "pub", "u").Publish(1, "old/c/temp", "unsubscribed")
			old.ExpectNoMessage(time.Second)
		}
	})
}

func TestRewriteThatDropsALevelIsOnlyForPublishing(t *testing.T) {
	c := devicetopics.Config{Rewrites: []devicetopics.Rewrite{{Client: "a/+site/#", Broker: "a/#"}}}
	withDeviceTopics(t, []string{alone}, c, func(t *testing.T, s *site) {
		all := s.client(0, "all", "u")
		all.Subscribe(1, "#")
		device := s.login(0, packets.V5, "d", "u", &packets.Will{TopicName: "a/s/state", Payload: []byte("gone")})
		device.Subscribe(1, "a/s/#")
		request := &packets.Publish{TopicName: "a/s/temp", Payload: []byte("m"), QoS: 1}
		request.Properties.ResponseTopic = packets.Some("a/s/reply")
		device.PublishWith(request)
		require.Equal(t, "a/s/reply", all.ExpectPublish("a/temp", "m").Properties.ResponseTopic.Value)
		device.ExpectNoMessage(time.Second)
		all.Publish(1, "a/x/s/reply", "answer")
		device.ExpectPublish("a/s/reply", "answer")
		all.ExpectPublish("a/s/reply", "answer")
		device.Close()
		all.ExpectPublish("a/state", "gone")
	})
}

func TestTopicsAreRewrittenThenMountedThenChecked(t *testing.T) {
	withDeviceTopics(t, []string{alone}, oldTemperatures, func(t *testing.T, s *site) {
		all := s.client(0, "all", "u")
		all.Subscribe(1, "#")
		device := s.login(0, packets.V5, "d1", "u@acme@g", &packets.Will{TopicName: "status", Payload: []byte("gone")})
		require.Equal(t, packets.NotAuthorized, device.Publish(1, "public/a", "m"))
		require.False(t, device.MaySubscribe("public/#"))
		request := &packets.Publish{TopicName: "secret-name", Payload: []byte("m"), QoS: 1}
		request.Properties.ResponseTopic = packets.Some("status")
		require.Equal(t, packets.Success, device.PublishWith(request))
		require.Equal(t, "acme/devices/d1/status", all.ExpectPublish("acme/harmless", "m").Properties.ResponseTopic.Value)
		device.Subscribe(1, "status")
		all.Publish(1, "acme/devices/d1/status", "hello")
		all.ExpectPublish("acme/devices/d1/status", "hello")
		device.ExpectPublish("status", "hello")
		device.Close()
		all.ExpectPublish("acme/devices/d1/status", "gone")

		for id, user := range map[string]string{"d2": "u", "a/b": "u@@g", "+": "u@@g", "$x": "u@@g"} {
			s.client(0, id, user).Publish(1, "status", id)
			all.ExpectPublish("status", id)
		}
	})
}

func TestBrokerSubscribesForAClient(t *testing.T) {
	rules := devicetopics.Config{Rewrites: oldTemperatures.Rewrites, Subscriptions: []devicetopics.Subscription{
		{Filter: "commands/%c/#", QoS: 1, For: devicetopics.Clients{Users: []string{"device"}}},
		{Filter: "old/%u/temp", For: devicetopics.Clients{Groups: []string{"g"}}},
		{Filter: "secret", For: devicetopics.Clients{Users: []string{"device"}}},
		{Filter: "#", For: devicetopics.Clients{Listeners: []string{"another"}}},
	}}
	withDeviceTopics(t, []string{alone, inLog, sharedStore}, rules, func(t *testing.T, s *site) {
		pub := s.client(0, "pub", "u")
		pub.PublishRetained(1, "acme/commands/d1/config", "retained")
		device := s.login(1, packets.V311, "d1", "device@acme@g", nil)
		require.Equal(t, packets.Success, pub.Publish(1, "acme/commands/d1/reboot", "at once"))
		require.ElementsMatch(t, []string{"commands/d1/config", "commands/d1/reboot"},
			[]string{device.Receive().TopicName, device.Receive().TopicName})
		pub.Publish(1, "acme/sensors/device/temperature", "20")
		device.ExpectPublish("old/device/temp", "20")
		x, err := s.node(0).Explain(t.Context(), shoal.ExplainRequest{ClientID: "d1", Topic: "acme/commands/d1/x"})
		require.NoError(t, err)
		require.Contains(t, x.Findings[1].Text, "The broker makes it when the client connects")
		require.Equal(t, 2, x.Client.Subscriptions)

		device.Disconnect()
		pub.Publish(1, "acme/commands/d1/x", "queued")
		device = s.login(2, packets.V311, "d1", "device@acme@g", nil)
		device.ExpectPublish("commands/d1/x", "queued")
		wild := s.client(1, "+", "device@acme")
		pub.Publish(1, "acme/commands/d2/x", "for another")
		wild.ExpectNoMessage(time.Second)
		device.ExpectNoMessage(time.Second)
	})
}

func TestMistakesInDeviceTopics(t *testing.T) {
	_, err := devicetopics.New(devicetopics.Config{
		Rewrites:      []devicetopics.Rewrite{{Client: "a/+", Broker: "b"}, {Client: "a", Broker: "100%"}},
		Subscriptions: []devicetopics.Subscription{{Filter: "a/#/b"}, {Filter: "a", QoS: 3}},
	})
	for _, want := range []string{"rewrites[0]", "rewrites[1]", "subscriptions[0]", "subscriptions[1]"} {
		require.ErrorContains(t, err, want)
	}
	for _, name := range []string{"", "delayed", "$", "$a/b", "$SYS", "$share"} {
		_, err = shoal.New(shoal.WithAnonymous(), shoal.WithPublishHandler(name, nil))
		require.ErrorContains(t, err, "WithPublishHandler")
	}
}
