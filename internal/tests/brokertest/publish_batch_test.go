package brokertest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

func numberedMessages(topic string, n int) (list []shoal.Message) {
	for i := range n {
		list = append(list, shoal.Message{TopicName: topic, Payload: fmt.Append(nil, i), QoS: 1})
	}
	return list
}

func TestPublishBatchHasAResultForEachMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answerLater := func(_ context.Context, argument string, e *shoal.PublishEvent) error {
			done, ok := e.AcknowledgeLater()
			require.True(t, ok)
			time.AfterFunc(time.Second, func() { done(map[string]error{"fails": io.EOF}[argument]) })
			return nil
		}
		all := new(everything)
		b := start(t, shoal.WithHook(all), shoal.WithPublishHandler("$later", answerLater))
		require.Empty(t, b.PublishBatch(t.Context(), nil))
		sub := connect(t, b, "sub")
		sub.Subscribe(2, "t")
		began := time.Now()
		results := b.PublishBatch(t.Context(), []shoal.Message{
			{TopicName: "t", Payload: []byte("first"), QoS: 1},
			{TopicName: "t/#"},
			{TopicName: "$later/works/t"},
			{TopicName: "$later/fails/t"},
			{TopicName: "t", QoS: 3},
			{TopicName: "t", Payload: []byte("last"), QoS: 1, Retain: true},
		})
		require.Equal(t, time.Second, time.Since(began), "the handlers work at the same time")
		require.NoError(t, errors.Join(results[0], results[2], results[5]))
		require.Equal(t, packets.TopicNameInvalid, shoal.ReasonCodeOf(results[1], 0))
		require.ErrorIs(t, results[3], io.EOF)
		require.Equal(t, packets.QoSNotSupported, shoal.ReasonCodeOf(results[4], 0))
		sub.ExpectPublish("t", "first")
		sub.ExpectPublish("t", "last")
		sub.ExpectQuiet()
		require.Len(t, all.seen, 2)

		stop(t, b)
		require.ErrorIs(t, b.PublishBatch(t.Context(), numberedMessages("t", 2))[1], shoal.ErrClosed)
	})
}

func TestPublishBatchSucceedsOnlyForWhatIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(1, "kept")
		sub.Disconnect()
		synctest.Wait()
		gate := make(chan struct{})
		store.set(gate, nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		results := b.PublishBatch(ctx, slices.Concat(numberedMessages("nobody", 1), numberedMessages("kept", 3000)))
		close(gate)
		require.NoError(t, results[0])
		for _, err := range results[1:] {
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}

		store.fail(io.ErrUnexpectedEOF)
		results = b.PublishBatch(t.Context(), slices.Concat(numberedMessages("kept", 2), numberedMessages("nobody", 1)))
		store.set(nil, nil)
		require.Error(t, results[0])
		require.Error(t, results[1])
		require.NoError(t, results[2])
	})
}

func TestPublishBatchWaitsForAHandler(t *testing.T) {
	publish := func(t *testing.T, takes func(n int) time.Duration) []error {
		handled := 0
		b := start(t, shoal.WithSubscription("slow", []string{"t"}, func(ctx context.Context, _ shoal.Message) error {
			handled++
			select {
			case <-time.After(takes(handled)):
			case <-ctx.Done():
			}
			return nil
		}, shoal.MaxQueued(100, 0)))
		return b.PublishBatch(t.Context(), append(numberedMessages("t", 2000), numberedMessages("other", 1)...))
	}
	synctest.Test(t, func(t *testing.T) {
		require.NoError(t, errors.Join(publish(t, func(int) time.Duration { return time.Millisecond })...))
	})
	// The caller can publish the refused messages again, and their order stays.
	synctest.Test(t, func(t *testing.T) {
		results := publish(t, func(n int) time.Duration { return time.Duration(max(0, 2-n)) * 5001 * time.Millisecond })
		first := slices.IndexFunc(results, func(err error) bool { return err != nil })
		require.Positive(t, first)
		for _, err := range results[first:2000] {
			require.Equal(t, packets.QuotaExceeded, shoal.ReasonCodeOf(err, packets.Success))
		}
		require.NoError(t, results[2000])
	})
}
