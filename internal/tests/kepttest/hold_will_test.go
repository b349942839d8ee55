package kepttest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// holdsOne lets the broker hold one message for each client, and discard the others.
var holdsOne = with(shoal.WithLimits(shoal.Limits{QueuedMessages: 10, ReceiveMaximum: 1}),
	shoal.WithRefuseWhenFull("client:backend"))

// connectDevice connects a client whose will is its ClientID on the topic "wills".
func (s *system) connectDevice(node int, id string, p packets.Connect, willDelay uint32) *mqtttest.Client {
	c := mqtttest.New(s.t, s.dial(node), p.ProtocolVersion)
	c.Timeout = time.Minute
	p.ClientID = id
	p.Will = &packets.Will{TopicName: "wills", Payload: []byte(id), QoS: 1}
	if willDelay > 0 {
		p.Will.Properties.WillDelayInterval = packets.Some(willDelay)
	}
	c.Connect(&p)
	return c
}

// disconnectForResending makes the broker disconnect clients, so that they resend a message.
func (s *system) disconnectForResending(devices ...*mqtttest.Client) {
	for _, c := range devices {
		sendRange(s.t, c, 10, 12, 0)
	}
	time.Sleep(5 * time.Second)
	backend := s.connect(0, "backend")
	for range 10 + len(devices) {
		backend.Receive()
	}
	for _, c := range devices {
		requireAcks(s.t, c, 10, 11)
		for _, err := c.TryNext(); err == nil; _, err = c.TryNext() {
		}
	}
}

func TestWillWaitsForAClientThatIsAskedToResend(t *testing.T) {
	lasting := packets.Connect{ProtocolVersion: packets.V5, CleanStart: true}
	lasting.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	brief := packets.Connect{ProtocolVersion: packets.V5}
	brief.Properties.SessionExpiryInterval = packets.Some(uint32(1))
	kinds := []packets.Connect{
		{ProtocolVersion: packets.V311, CleanStart: true},
		{ProtocolVersion: packets.V311},
		{ProtocolVersion: packets.V5, CleanStart: true},
		lasting, brief,
	}
	everywhere(t, holdsOne, func(t *testing.T, s *system) {
		watcher := s.connect(2, "watcher")
		watcher.Subscribe(1, "wills")
		s.fillBackend()
		var devices []*mqtttest.Client
		for i, p := range kinds {
			for _, name := range []string{"here", "elsewhere", "gone"} {
				devices = append(devices, s.connectDevice(1, fmt.Sprint(name, i), p, 0))
			}
		}
		s.disconnectForResending(devices...)
		watcher.ExpectNoMessage(10 * time.Second)
		var gone []string
		for i, p := range kinds {
			s.connectDevice(1, fmt.Sprint("here", i), p, 0)
			devices[i] = s.connectDevice(2, fmt.Sprint("elsewhere", i), p, 0)
			gone = append(gone, fmt.Sprint("gone", i))
		}
		watcher.ExpectNoMessage(15 * time.Second)

		began := time.Now()
		var wills []string
		for range gone {
			wills = append(wills, string(watcher.Receive().Payload))
		}
		require.Less(t, time.Since(began), 6*time.Second)
		require.ElementsMatch(t, gone, wills)
		watcher.ExpectNoMessage(time.Minute)

		devices[0].Close() // the next connection has an ordinary will
		began = time.Now()
		watcher.ExpectPublish("wills", "elsewhere0")
		require.Less(t, time.Since(began), time.Second)
	})
}

func TestLongerWillDelayHoldsForAClientThatIsAskedToResend(t *testing.T) {
	p := packets.Connect{ProtocolVersion: packets.V5, CleanStart: true}
	p.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	everywhere(t, holdsOne, func(t *testing.T, s *system) {
		watcher := s.connect(2, "watcher")
		watcher.Subscribe(1, "wills")
		s.fillBackend()
		s.disconnectForResending(s.connectDevice(1, "late", p, 100), s.connectDevice(1, "gone", p, 100))
		watcher.ExpectNoMessage(50 * time.Second)
		s.connectDevice(2, "late", p, 0) // its Clean Start ends the session [MQTT-3.1.2-8]
		watcher.ExpectPublish("wills", "late")
		watcher.ExpectNoMessage(45 * time.Second)
		watcher.ExpectPublish("wills", "gone")
	})
}

func TestWillOfAClientThatIsAskedToResendOutlastsItsBroker(t *testing.T) {
	onOwnDisks(t, holdsOne, func(t *testing.T, s *system) {
		watcher := s.connect(2, "watcher")
		watcher.Subscribe(1, "wills")
		watcher.Disconnect()
		s.fillBackend()
		clean := packets.Connect{ProtocolVersion: packets.V311, CleanStart: true}
		s.disconnectForResending(s.connectDevice(0, "gone", clean, 0))
		s.fail()
		watcher = s.connect(2, "watcher")
		watcher.ExpectPublish("wills", "gone")
		watcher.ExpectNoMessage(time.Minute)
	})
}

// Many devices choose a new ClientID for each connection, so their return cancels no will.
func TestDelayedOfflineDoesNotReplaceOnline(t *testing.T) {
	everywhere(t, holdsOne, func(t *testing.T, s *system) {
		connect := func(id, topic string) *mqtttest.Client {
			c := mqtttest.New(t, s.dial(1), packets.V311)
			c.Timeout = time.Minute
			c.Connect(&packets.Connect{
				ClientID: id, CleanStart: true,
				Will: &packets.Will{TopicName: topic, Payload: []byte("offline"), QoS: 1, Retain: true},
			})
			c.PublishAsync(&packets.Publish{TopicName: topic, Payload: []byte("online"), Retain: true})
			return c
		}
		s.fillBackend()
		s.disconnectForResending(connect("first", "state/back"), connect("other", "state/gone"))
		time.Sleep(time.Second)
		connect("second", "state/back")
		time.Sleep(time.Minute)
		for topic, want := range map[string]string{"state/back": "online", "state/gone": "offline"} {
			retained, err := s.broker(2).Retained(topic)
			require.NoError(t, err)
			require.Equal(t, want, string(retained[0].Payload), topic)
		}
	})
}
