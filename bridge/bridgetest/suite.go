package bridgetest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/memory"
)

// Far is the system on the other side of a bridge. Its functions fail the test if there is an
// error.
type Far struct {
	// Bridge creates a bridge, always with the same configuration. It must send messages from
	// "out/#" to the other system and, if there is a Send, publish what Send sends.
	Bridge func(t testing.TB) shoal.Bridge
	// Arrived returns the payloads that have arrived in the other system so far, in order for
	// each topic.
	Arrived func(t testing.TB) []string
	// Send sends a payload from the other system, which the bridge must publish to "in/1". It
	// is nil if the bridge works in only one direction.
	Send func(t testing.TB, payload string)
	// Away makes the other system unreachable, and Back makes it reachable again, with its
	// data. If they are nil, this is not tested.
	Away, Back func(t testing.TB)
	// Refuse makes the other system refuse all payloads that start with a prefix, which may be
	// empty, until fix is called. It gives the same answer for each. The bridge must then
	// dead-letter these messages with shoal.BridgeHost.SetAside. If Refuse is nil, this is not
	// tested.
	Refuse func(t testing.TB, prefix string) (fix func())
	// Slow makes the other system take so long for each message that 10 at a time are no problem
	// for the bridge, while 100 exceed its timeout. If it is nil, this is not tested.
	Slow func(t testing.TB)
}

// Patience is the timeout for which a test waits for something to happen. It is long because
// machines may be busy.
const Patience = time.Minute

// Run runs all tests. Each of them calls open for a system of its own.
func Run(t *testing.T, open func(t *testing.T) Far) {
	t.Helper()
	var last Far
	for _, tc := range []struct {
		name string
		run  func(t *testing.T, f Far)
	}{
		{"InOrder", inOrder},
		{"LastingOverRestart", lastingOverRestart},
		{"AwayAndBack", awayAndBack},
		{"RestartWhileAway", restartWhileAway},
		{"EndsWhileAway", endsWhileAway},
		{"FromFar", fromFar},
	} {
		t.Run(tc.name, func(t *testing.T) {
			last = open(t)
			tc.run(t, last)
		})
	}
	// No further system is opened for what the last one cannot do. There is no last one if -run has
	// left out the tests above.
	if last.Bridge == nil || last.Refuse != nil {
		t.Run("RefusesEverything", func(t *testing.T) { refusesEverything(t, open(t)) })
		t.Run("BadMessages", func(t *testing.T) { badMessages(t, open(t)) })
	}
	if last.Bridge == nil || last.Slow != nil {
		t.Run("Slow", func(t *testing.T) { slow(t, open(t)) })
	}
}

// Start starts a broker with a bridge, and waits until the bridge is running.
func Start(t testing.TB, br shoal.Bridge, opts ...shoal.Option) *shoal.Broker {
	t.Helper()
	b, err := shoal.New(append([]shoal.Option{
		shoal.WithMemoryOnly(), shoal.WithAnonymous(), shoal.WithBridge(br),
	},
		opts...)...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { Stop(t, b) })
	Eventually(t, "the bridge has subscribed", func() bool { return b.Metrics().Subscriptions > 0 })
	return b
}

// Stop stops a broker. It may be called more than once.
func Stop(t testing.TB, b *shoal.Broker) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), Patience)
	defer cancel()
	require.NoError(t, b.Shutdown(ctx))
}

// Eventually waits until fn returns true, and fails the test after [Patience].
func Eventually(t testing.TB, what string, fn func() bool) {
	t.Helper()
	for began := time.Now(); !fn(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > Patience {
			t.Fatal("not within ", Patience, ": ", what)
		}
	}
}

func publish(t testing.TB, b *shoal.Broker, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		m := shoal.Message{TopicName: "out/1", Payload: []byte(number(i)), QoS: 1}
		require.NoError(t, b.Publish(t.Context(), m))
	}
}

// probe is the payload of messages that are sent to find out whether the bridge is ready.
const probe = "probe"

func number(i int) string { return fmt.Sprintf("%06d", i) }

// expect waits until the payloads up to n have arrived in order. Repetitions are permitted.
func (f *Far) expect(t testing.TB, n int) {
	t.Helper()
	var first []string
	Eventually(t, fmt.Sprintf("%d messages arrive", n), func() bool {
		first = first[:0]
		seen := make(map[string]bool)
		for _, p := range f.Arrived(t) {
			if !seen[p] {
				seen[p] = true
				first = append(first, p)
			}
		}
		return len(first) >= n
	})
	require.Len(t, first, n)
	require.True(t, slices.IsSorted(first), "out of order: %v", first)
}

func inOrder(t *testing.T, f Far) {
	b := Start(t, f.Bridge(t))
	publish(t, b, 0, 300)
	f.expect(t, 300)
	Eventually(t, "all is acknowledged", func() bool { return b.Bridges()[0].Queued == 0 })
	require.Len(t, f.Arrived(t), 300, "nothing comes again when nothing has failed")
}

func lastingOverRestart(t *testing.T, f Far) {
	store := memory.New()
	b := Start(t, f.Bridge(t), shoal.WithStorage(store))
	publish(t, b, 0, 20)
	Stop(t, b)
	b = Start(t, f.Bridge(t), shoal.WithStorage(store))
	publish(t, b, 20, 40)
	f.expect(t, 40)
}

func awayAndBack(t *testing.T, f Far) {
	if f.Away == nil {
		t.Skip("the other end cannot be taken away")
	}
	b := Start(t, f.Bridge(t))
	publish(t, b, 0, 50)
	f.expect(t, 50)
	f.Away(t)
	publish(t, b, 50, 150)
	f.Back(t)
	publish(t, b, 150, 160)
	f.expect(t, 160)
}

func restartWhileAway(t *testing.T, f Far) {
	if f.Away == nil {
		t.Skip("the other end cannot be taken away")
	}
	store := memory.New()
	b := Start(t, f.Bridge(t), shoal.WithStorage(store))
	f.Away(t)
	publish(t, b, 0, 50)
	Stop(t, b)
	b = Start(t, f.Bridge(t), shoal.WithStorage(store))
	publish(t, b, 50, 60)
	f.Back(t)
	f.expect(t, 60)
}

// endsWithin is the time in which a bridge must stop.
const endsWithin = 20 * time.Second

func endsWhileAway(t *testing.T, f Far) {
	if f.Away == nil {
		t.Skip("the other end cannot be taken away")
	}
	b := Start(t, f.Bridge(t))
	f.Away(t)
	publish(t, b, 0, 50)
	began := time.Now()
	Stop(t, b)
	require.Less(t, time.Since(began), endsWithin)
	f.Back(t)
}

func fromFar(t *testing.T, f Far) {
	if f.Send == nil {
		t.Skip("the bridge goes one way")
	}
	b := Start(t, f.Bridge(t))
	sub, err := b.Subscribe(t.Context(), []string{"in/#"}, shoal.SubscribeOptions{QoS: 1})
	require.NoError(t, err)
	// Messages that are sent before the bridge has subscribed are lost.
	Eventually(t, "the bridge listens", func() bool {
		f.Send(t, probe)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := sub.Next(ctx)
		return err == nil
	})
	for i := range 50 {
		f.Send(t, number(i))
	}
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	for i := 0; i < 50; {
		m, err := sub.Next(ctx)
		require.NoError(t, err, "message %d", i)
		if string(m.Payload) == probe {
			continue
		}
		require.Equal(t, "in/1", m.TopicName)
		require.Equal(t, "$shoal/bridge/"+b.Bridges()[0].Name, m.Publisher)
		if string(m.Payload) != number(i) {
			require.Less(t, string(m.Payload), number(i), "a message is missing")
			continue // a repetition
		}
		i++
	}
}
