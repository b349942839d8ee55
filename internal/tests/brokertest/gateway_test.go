package brokertest

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// countingAuthorizer allows everything.
type countingAuthorizer struct {
	benchAuthorizer
	asked atomic.Int64
}

func (a *countingAuthorizer) Authorize(context.Context, *shoal.AccessRequest) error {
	a.asked.Add(1)
	return nil
}

func TestGatewayIsAuthorizedOnceForEachTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := new(countingAuthorizer)
		gateway := connect(t, startWith(t, shoal.WithAuthenticator(a)), "gateway")
		publish := func(topics int) (asked int) {
			a.asked.Store(0)
			for i := range topics {
				gateway.Publish(1, "site/device"+strconv.Itoa(i)+"/state", "on")
			}
			return int(a.asked.Load())
		}
		require.Equal(t, 500, publish(500))
		require.Zero(t, publish(500))
		publish(6000)
		require.Greater(t, publish(6000), 3000, "the cache has a limit")
	})
}

// The messages and acknowledgements of packets that arrive together are written together. An
// interceptor that waits holds the earlier ones back for a moment only.
func TestSlowInterceptorHoldsNoEarlierMessageBack(t *testing.T) {
	const messages = 100
	for name, took := range map[string]func(i int) time.Duration{
		"one blocks":   func(i int) time.Duration { return time.Duration(min(i, 1)) * time.Second },
		"all are slow": func(int) time.Duration { return 300 * time.Microsecond },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var passed [messages]atomic.Int64
				b := start(t, shoal.WithHook(onPublish(func(e *shoal.PublishEvent) error {
					i := int(e.PacketID) - 1
					time.Sleep(took(i))
					passed[i].Store(time.Now().UnixNano())
					return nil
				})))
				sub, pub := connect(t, b, "sub"), connect(t, b, "pub")
				sub.Subscribe(0, "t")
				var burst []byte
				for i := range messages {
					p := packets.Publish{
						TopicName: "t", QoS: 1, PacketID: uint16(i + 1), Payload: []byte(strconv.Itoa(i)),
					}
					var err error
					burst, err = p.Append(burst, packets.V5)
					require.NoError(t, err)
				}
				pub.SendRaw(burst)
				for i := range messages {
					sub.ExpectPublish("t", strconv.Itoa(i))
					require.Equal(t, uint16(i+1), pub.Expect(packets.TypePubAck).(*packets.PubAck).PacketID)
					require.Less(t, time.Since(time.Unix(0, passed[i].Load())), 2*time.Millisecond)
				}
			})
		})
	}
}
