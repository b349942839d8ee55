package engine

import (
	"bytes"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"weak"

	"github.com/stretchr/testify/require"

	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// A client does not acknowledge the retained messages that it gets. Those that are replaced
// meanwhile must not stay in memory for it.
func TestSlowSubscriberDoesNotKeepReplacedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := quietBroker(t, Limits{InFlight: 1})
		const topics = 200
		publish := func(from int) {
			for i := from; i < topics; i++ {
				require.NoError(t, b.Publish(t.Context(), Message{
					TopicName: fmt.Sprint("a/", i), Payload: make([]byte, 1000), Retain: true, QoS: 1,
				}))
			}
		}
		publish(0)
		var old []weak.Pointer[core.Message]
		b.retainedStore.Match("#", func(_ string, m *core.Message) bool {
			old = append(old, weak.Make(m))
			return true
		})
		c := clientOf(t, b, &packets.Connect{ClientID: "c", CleanStart: true})
		c.Manual = true
		c.Subscribe(1, "a/#")
		synctest.Wait()
		publish(topics / 4) // the others are still to be sent
		runtime.GC()
		left := 0
		for _, p := range old {
			if p.Value() != nil {
				left++
			}
		}
		require.Less(t, left, topics/2)
	})
}

// What retainedDedup remembers of a message must not keep its payload in memory.
func TestEitherWayKeepsNoPayload(t *testing.T) {
	var w retainedDedup
	p := packets.Publish{TopicName: "a", Payload: bytes.Repeat([]byte("x"), 1<<20)}
	m := core.NewMessage(&p, "", 0)
	payload := weak.Make(&m.Payload[0])
	w.replaces(m.TopicName, 1)
	runtime.GC()
	require.Nil(t, payload.Value())
	require.Contains(t, w.latest, "a")
}
