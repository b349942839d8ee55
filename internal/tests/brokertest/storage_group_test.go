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
	"github.com/shoalmq/shoal/storage/memory"
)

// publishJobs publishes the messages 0 to 2 to the topic "t".
func publishJobs(t *testing.T, b *shoal.Broker, qos packets.QoS) {
	t.Helper()
	for i := range 3 {
		require.NoError(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "t", QoS: qos, Payload: []byte(strconv.Itoa(i)),
		}))
	}
}

// TestGroupGetsWhatAFormerMemberLeaves checks that a client which leaves a shared group, and then
// disconnects, does not take the messages of the group along that it has not acknowledged.
func TestGroupGetsWhatAFormerMemberLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithStorage(memory.New()))
		one := slowMember(t, b, "one")
		one.Subscribe(1, "$share/g/t")
		publishJobs(t, b, 1)
		two, _ := connectWith(t, b, persistent("two", true))
		two.Subscribe(1, "$share/g/t")
		one.Unsubscribe("$share/g/t")
		one.Close()
		for i := range 3 {
			two.ExpectPublish("t", strconv.Itoa(i))
		}
	})
}

// TestGroupGetsAMessageOnceWhileTheStoreFails checks that a shared group gets QoS 2 messages once
// if the store fails just when a member that disconnects redelivers them.
func TestGroupGetsAMessageOnceWhileTheStoreFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		one := slowMember(t, b, "one")
		one.Subscribe(2, "$share/g/t")
		publishJobs(t, b, 2)
		two, _ := connectWith(t, b, persistent("two", true))
		two.Subscribe(2, "$share/g/t")
		synctest.Wait()
		store.fail(errDiskFull)
		one.Close()
		time.Sleep(10 * time.Second)
		store.set(nil, nil)
		two.ExpectPublish("t", "1")
		two.ExpectPublish("t", "2")
		one, _ = connectWith(t, b, persistent("one", false))
		one.ExpectPublish("t", "0")
		completeExchanges(one)
		require.Empty(t, one.Stashed())
	})
}

// TestMemberReturnsWhileTheStoreFails checks that a shared group gets QoS 2 messages once if a
// member connects while the store fails, and the broker is then killed. The next broker does not
// know that the member was connected, and may redeliver what it had not got.
func TestMemberReturnsWhileTheStoreFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(&run{Storage: store}))
		one, _ := connectWith(t, b, persistent("one", true))
		one.Subscribe(2, "$share/g/t")
		one.Disconnect()
		publishJobs(t, b, 2)
		stop(t, b)
		process := &run{Storage: store}
		b = start(t, shoal.WithStorage(process))
		fails(t, b, store)
		one, _ = connectWith(t, b, persistent("one", false))
		one.Manual = true
		one.Quiesce()
		had := len(one.Stashed())
		process.killed.Store(true)
		store.set(nil, nil)

		b = start(t, shoal.WithStorage(&run{Storage: store}))
		one = slowMember(t, b, "one")
		one.ExpectPublish("t", "0")
		two, _ := connectWith(t, b, persistent("two", true))
		two.Subscribe(2, "$share/g/t")
		one.Close()
		synctest.Wait()
		two.Quiesce()
		require.Equal(t, 3, max(had, 1)+len(two.Stashed()), "messages that one of them has got")
	})
}

// TestRedeliveredMessageHasItsExpiry checks [MQTT-3.3.2-6] for a message that another member of the
// group has not acknowledged.
func TestRedeliveredMessageHasItsExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		one := slowMember(t, b, "one")
		one.Subscribe(1, "$share/g/t")
		m := shoal.Message{TopicName: "t", QoS: 1}
		m.Properties.MessageExpiryInterval = packets.Some(uint32(60))
		require.NoError(t, b.Publish(t.Context(), m))
		two := connect(t, b, "two")
		two.Subscribe(0, "$share/g/t")
		time.Sleep(20 * time.Second) // of the bubble
		one.Close()
		require.Equal(t, packets.Some(uint32(40)),
			two.ExpectPublish("t", "").Properties.MessageExpiryInterval)
	})
}

// TestGroupDropsNothingWhileAMemberHasRoom checks that a member that acknowledges nothing does not
// lose messages of its group that others could take, whatever happens with a full queue.
func TestGroupDropsNothingWhileAMemberHasRoom(t *testing.T) {
	for name, policy := range map[string]shoal.QueuePolicy{
		"wait": shoal.QueueWait, "drop newest": shoal.QueueDropNewest,
		"drop oldest": shoal.QueueDropOldest,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := start(t, shoal.WithLimits(shoal.Limits{
					QueuedMessages: 10, InFlight: 10, WhenFull: policy,
				}))
				slowMember(t, b, "slow").Subscribe(1, "$share/g/t")
				quick := connect(t, b, "quick")
				quick.Subscribe(1, "$share/g/t")
				for range 100 {
					require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "t", QoS: 1}))
					quick.Quiesce()
				}
				require.Len(t, quick.Stashed(), 90)
				require.Empty(t, b.Metrics().Dropped)
			})
		})
	}
}

// TestMessageThatIsTooLargeForTheConnectedMember checks that a message of a shared group waits for
// an offline member if the connected one cannot receive it [MQTT-3.1.2-25], and that it is reported
// as dropped only if no member takes it.
func TestMessageThatIsTooLargeForTheConnectedMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		drops := make(chan shoal.DropReason, 1000)
		b := start(t, shoal.WithLimits(shoal.Limits{QueuedMessages: 100}),
			shoal.WithHook(onDrop(func(e shoal.DroppedEvent) { drops <- e.Reason })))
		p := persistent("small", true)
		p.Properties.MaximumPacketSize = packets.Some(uint32(100))
		small, _ := connectWith(t, b, p)
		small.Subscribe(0, "$share/g/t")
		large := shoal.Message{TopicName: "t", QoS: 1, Payload: make([]byte, 200)}
		require.NoError(t, b.Publish(t.Context(), large))
		require.Equal(t, shoal.DropTooLarge, <-drops)

		other, _ := connectWith(t, b, persistent("other", true))
		other.Subscribe(1, "$share/g/t")
		other.Close()
		synctest.Wait()
		require.NoError(t, b.Publish(t.Context(), large))
		other, _ = connectWith(t, b, persistent("other", false))
		other.ExpectPublish("t", string(large.Payload))
		synctest.Wait()
		require.Empty(t, drops)
	})
}

// lastCommit is a store whose broker is killed after the next commit, once it is armed.
type lastCommit struct {
	*run
	armed atomic.Bool
}

func (s *lastCommit) Commit(ctx context.Context, ops []shoal.Op) error {
	err := s.run.Commit(ctx, ops)
	if s.armed.Load() {
		s.killed.Store(true)
	}
	return err
}

// TestCrashInARedeliveryLeavesOneCopy checks that only one member gets a QoS 2 message if the
// broker is killed while the message goes from a stalled member to another one.
func TestCrashInARedeliveryLeavesOneCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &lastCommit{run: &run{Storage: memory.New()}}
		b := start(t, shoal.WithStorage(store))
		slowMember(t, b, "one").Subscribe(2, "$share/g/t")
		publishJobs(t, b, 2)
		two, _ := connectWith(t, b, persistent("two", true))
		two.Manual = true
		two.Subscribe(2, "$share/g/t")
		time.Sleep(1900 * time.Millisecond)
		store.armed.Store(true)
		two.ExpectPublish("t", "1")

		b = start(t, shoal.WithStorage(&run{Storage: store.Storage}))
		one, _ := connectWith(t, b, persistent("one", false))
		one.ExpectPublish("t", "0")
		one.ExpectQuiet()
		two, _ = connectWith(t, b, persistent("two", false))
		two.ExpectPublish("t", "1")
		two.ExpectPublish("t", "2")
	})
}
