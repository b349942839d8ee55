package durability_test

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// inCrowd calls fn for the numbers below n, for up to width of them at a time.
func inCrowd(n, width int, fn func(i int)) {
	var all sync.WaitGroup
	for first := range min(n, width) {
		all.Go(func() {
			for i := first; i < n; i += width {
				fn(i)
			}
		})
	}
	all.Wait()
}

// Guarantee 5: a third of a connected fleet loses its node, and half of those devices return at
// once, the last ones first. Each will comes once, and before the next status of its device. CROWD
// sets the number of devices.
func TestCrowdLosesItsNode(t *testing.T) {
	devices, err := strconv.Atoi(os.Getenv("CROWD"))
	if err != nil {
		devices = longtest.Or(t, 240, 24_000)
	}
	const failing, patience = 2, 3 * time.Minute
	name := func(i int) string { return fmt.Sprintf("device-%07d", i) }
	isPersistent := func(i int) bool { return i%4 < 3 }
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		connect := func(i, node int) *mqtttest.Client {
			device := mqtt.Dial(t, c, node)
			device.Timeout = patience
			mqtt.SendConnect(device, name(i), mqtt.Will("status/"+name(i), "offline", 1, 0),
				func(p *packets.Connect) {
					p.Will.Retain = true
					if isPersistent(i) {
						mqtt.Expiry(3600)(p)
					}
				})
			require.Equal(t, packets.Success, mqtttest.Expect[*packets.ConnAck](device).ReasonCode)
			return device
		}
		inCrowd(devices, 500, func(i int) { connect(i, i%3).Subscribe(1, "command/"+name(i)) })

		watch := mqtt.Connect(t, c, 0, "watch", mqtt.Expiry(3600))
		watch.Manual = false
		watch.Timeout = patience
		watch.Subscribe(1, "status/#")
		bubble.DelayAll(c, 20*time.Millisecond)
		c.Kill(failing)
		lost := devices / 3
		returning := (lost + 1) / 2
		var returns sync.WaitGroup
		returns.Go(func() {
			inCrowd(returning, 2000, func(k int) {
				i := 3*2*(returning-1-k) + failing
				device := connect(i, k%2)
				assert.Equal(t, packets.Success, device.PublishRetained(1, "status/"+name(i), "online"))
				if isPersistent(i) {
					assert.NoError(t, c.Node(0).Broker().Publish(t.Context(),
						shoal.Message{TopicName: "command/" + name(i), QoS: 1}))
					device.ExpectPublish("command/"+name(i), "")
				}
			})
		})
		seen := make(map[string]string)
		for range lost + returning {
			p := watch.Receive()
			seen[strings.TrimPrefix(p.TopicName, "status/")] += string(p.Payload) + " "
		}
		returns.Wait()
		watch.ExpectNoMessage(5 * time.Second)
		for k := range lost {
			want := []string{"offline online ", "offline "}[k%2]
			require.Equal(t, want, seen[name(3*k+failing)], name(3*k+failing))
		}
	})
}
