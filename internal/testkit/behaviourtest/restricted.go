package behaviourtest

import (
	stdcontext "context"
	"strconv"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

func restrictedCases() []Case {
	return []Case{
		{Name: "restricted/live and retained", Options: restricting, run: restrictedDelivery},
		{Name: "restricted/queue", Options: restricting, run: restrictedQueue},
		{Name: "restricted/shared", Options: restricting, run: restrictedGroup},
		{Name: "bridge/state", run: bridgeState},
		{Name: "bridge/read-only $SYS", Options: readOnlySys, run: noBridgeState},
	}
}

// reader lets the user "guest" read everything but the topics below "b/private".
type reader struct{ named }

func (reader) Authorize(_ stdcontext.Context, r *shoal.AccessRequest) error {
	if r.Action == shoal.ActionSubscribe && r.Principal.Name == "guest" &&
		!r.Restrict([]shoal.TopicRule{{Filter: "b/private/#"}, {Filter: "#", Allow: true}}) {
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return nil
}

func restricting() []shoal.Option {
	return []shoal.Option{
		shoal.WithAuthenticator(reader{}), shoal.WithLimits(shoal.Limits{QueuedMessages: 5}),
	}
}

func restrictedDelivery(c *context) {
	pub := c.v5(1, "pub")
	for _, topic := range []string{"b/private/r", "b/public"} {
		pub.PublishWith(&packets.Publish{QoS: 1, Retain: true, TopicName: topic, Payload: []byte("r")})
	}
	for qos := range packets.QoS(3) {
		guest, _ := c.with(0, as("guest", &packets.Connect{ClientID: "g", CleanStart: true}))
		guest.Subscribe(qos, "b/#")
		guest.ExpectPublish("b/public", "r")
		guest.Subscribe(qos, "b/private/+")
		pub.Publish(qos, "b/private/x", "no")
		pub.Publish(qos, "b/x", "yes")
		guest.ExpectPublish("b/x", "yes")
		guest.ExpectQuiet()
		guest.Disconnect()
	}
}

// restrictedQueue checks that denied messages take no space in a queue, even after a
// move.
func restrictedQueue(c *context) {
	pub := c.v5(2, "pub")
	guest, _ := c.with(0, as("guest", persistent("g", true)))
	guest.Subscribe(1, "b/#")
	for node := 1; node < 3; node++ {
		guest.Disconnect()
		for range 10 {
			pub.Publish(1, "b/private/x", "no")
		}
		pub.Publish(1, "b/x", "yes")
		guest, _ = c.with(node, as("guest", persistent("g", false)))
		guest.ExpectPublish("b/x", "yes")
		guest.ExpectQuiet()
	}
}

// restrictedGroup checks that a member who may read a message gets it, wherever the members are.
func restrictedGroup(c *context) {
	guest, _ := c.with(0, as("guest", &packets.Connect{ClientID: "g", CleanStart: true}))
	staff, _ := c.with(1, as("staff", &packets.Connect{ClientID: "s", CleanStart: true}))
	guest.Subscribe(1, "$share/g/b/#")
	staff.Subscribe(1, "$share/g/b/#")
	for node := range 3 {
		pub := c.v5(node, "pub"+strconv.Itoa(node))
		for i := range 12 {
			pub.Publish(packets.QoS(i/4), "b/private/x", strconv.Itoa(i))
			staff.ExpectPublish("b/private/x", strconv.Itoa(i))
		}
	}
	// A message that no member may read holds up neither its publisher nor later messages.
	staff.Disconnect()
	other, _ := c.with(1, as("guest", &packets.Connect{ClientID: "o", CleanStart: true}))
	other.Subscribe(1, "$share/g/b/#")
	for node := range 3 {
		pub := c.v5(node, "pub"+strconv.Itoa(node))
		for qos := range packets.QoS(3) {
			require.False(c, pub.Publish(qos, "b/private/x", "no").IsError())
		}
	}
	other.ExpectQuiet()
	guest.ExpectQuiet()
}

const stateTopic = "$SYS/broker/connection/edge.hub/state"

// bridgeState sends what a bridge of mosquitto sends by default.
func bridgeState(c *context) {
	watcher := c.v5(1, "watcher")
	watcher.Subscribe(1, "$SYS/broker/connection/#")
	bridge := c.dial(0, packets.V311)
	bridge.Connect(&packets.Connect{
		ClientID: "edge.hub", Bridge: true,
		Will: &packets.Will{TopicName: stateTopic, Payload: []byte("0"), QoS: 1, Retain: true},
	})
	bridge.PublishWith(&packets.Publish{
		QoS: 1, Retain: true, TopicName: stateTopic, Payload: []byte("1"),
	})
	watcher.ExpectPublish(stateTopic, "1")
	late := c.v5(2, "late")
	late.Subscribe(1, stateTopic)
	require.True(c, late.ExpectPublish(stateTopic, "1").Retain)
	bridge.Close()
	watcher.ExpectPublish(stateTopic, "0")
	late.ExpectPublish(stateTopic, "0")
	for _, topic := range []string{"$SYS/broker/connection/a/b/state", "$SYS/broker/uptime"} {
		c.code(packets.NotAuthorized, late.Publish(1, topic, "1"))
	}
}

func readOnlySys() []shoal.Option {
	return []shoal.Option{shoal.WithAnonymous(), shoal.WithReadOnlySys()}
}

func noBridgeState(c *context) {
	c.code(packets.NotAuthorized, c.v5(0, "bridge").Publish(1, stateTopic, "1"))
}
