package brokertest

import (
	"context"
	"crypto/tls"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/packets"
)

func TestAllAndEach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		s := subscribe(t, b, shoal.SubscribeOptions{QoS: 1}, "t")
		for _, text := range []string{"1", "2", "3", "4"} {
			m := shoal.Message{TopicName: "t", Payload: []byte(text), QoS: 1}
			require.NoError(t, b.Publish(t.Context(), m))
		}
		var got string
		for m, err := range s.All(t.Context()) {
			require.NoError(t, err)
			got += string(m.Payload)
			if got == "12" {
				break // the rest stays
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		require.ErrorIs(t, s.Each(ctx, func(m shoal.Message) {
			got += string(m.Payload)
			if got == "1234" {
				cancel()
			}
		}), context.Canceled)
		require.Equal(t, "1234", got)
		require.NoError(t, s.Close())
		require.NoError(t, s.Each(t.Context(), func(shoal.Message) { t.Error("closed") }))
	})
}

// Request returns the response with the same Correlation Data, and no other message.
func TestRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		s := subscribe(t, b, shoal.SubscribeOptions{QoS: 1}, "ask")
		go func() {
			_ = s.Each(t.Context(), func(m shoal.Message) {
				for _, data := range [][]byte{[]byte("another's"), m.Properties.CorrelationData} {
					_ = b.Publish(t.Context(), shoal.Message{
						TopicName: m.Properties.ResponseTopic.Value, QoS: 1,
						Payload:    append([]byte("re: "), m.Payload...),
						Properties: packets.Properties{CorrelationData: data},
					})
				}
			})
		}()
		answer, err := b.Request(t.Context(), shoal.Message{
			TopicName: "ask", Payload: []byte("time"), QoS: 1,
		})
		require.NoError(t, err)
		require.Equal(t, "re: time", string(answer.Payload))
		require.NotEqual(t, "another's", string(answer.Properties.CorrelationData))

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		subscribe(t, b, shoal.SubscribeOptions{}, "silent")
		_, err = b.Request(ctx, shoal.Message{TopicName: "silent"})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, `no response to the request on "silent"`)
	})
}

func TestRequestCostsNoMoreWhileManyAreOpen(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		subscribe(t, b, shoal.SubscribeOptions{}, "silent")
		bytesOfRequests := func() int64 {
			before := alone.Allocated(t)
			for range 200 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				_, _ = b.Request(ctx, shoal.Message{TopicName: "silent"})
				cancel()
			}
			return alone.Allocated(t) - before
		}
		few := bytesOfRequests()
		for range 3000 {
			go func() { _, _ = b.Request(t.Context(), shoal.Message{TopicName: "silent"}) }()
		}
		synctest.Wait()
		require.Less(t, bytesOfRequests(), 2*few)
	})
}

// everything is an observer that records all published messages.
type everything struct {
	mu   sync.Mutex
	seen []shoal.PublishedEvent
}

func (e *everything) Published(ev shoal.PublishedEvent) {
	e.mu.Lock()
	defer e.mu.Unlock()
	ev.Message.Payload = append([]byte(nil), ev.Message.Payload...)
	e.seen = append(e.seen, ev)
}

// A PublishObserver is also called for messages of the program and for wills.
func TestObserversSeeAllThatIsPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := new(everything)
		b := start(t, shoal.WithHook(all))
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "own"}))
		c, _ := connectWith(t, b, &packets.Connect{
			ClientID: "c", CleanStart: true,
			Will: &packets.Will{TopicName: "will", Payload: []byte("gone")},
		})
		c.Close()
		synctest.Wait()
		all.mu.Lock()
		defer all.mu.Unlock()
		require.Len(t, all.seen, 2)
		require.Equal(t, "own", all.seen[0].Message.TopicName)
		require.Empty(t, all.seen[0].ClientID)
		require.False(t, all.seen[0].Will)
		require.Equal(t, "c", all.seen[1].ClientID)
		require.Equal(t, "c", all.seen[1].Client.ClientID)
		require.True(t, all.seen[1].Will)
		require.Equal(t, "gone", string(all.seen[1].Message.Payload))
	})
}

// A listener with its own TLS configuration does not need WithTLSConfig.
func TestListenerWithItsOwnTLS(t *testing.T) {
	b := start(t, shoal.WithListenTLS(&tls.Config{}, "tls://127.0.0.1:0"))
	require.Len(t, b.Addrs(), 1)
	_, err := shoal.New(shoal.WithAnonymous(),
		shoal.WithListenTLS(&tls.Config{}, "tls://127.0.0.1:0"), shoal.WithListen("tls://127.0.0.1:1"))
	require.ErrorContains(t, err, `"tls://127.0.0.1:1": it needs WithTLSConfig`)
}
