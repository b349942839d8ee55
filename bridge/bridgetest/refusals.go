package bridgetest

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

// expectAll waits until exactly these payloads have arrived, in any order and perhaps repeatedly.
func (f *Far) expectAll(t testing.TB, want []string) {
	t.Helper()
	var got []string
	Eventually(t, "the messages arrive", func() bool {
		got = slices.Compact(slices.Sorted(slices.Values(f.Arrived(t))))
		return len(got) >= len(want)
	})
	require.ElementsMatch(t, want, got)
}

func numbers(prefix string, n int) (list []string) {
	for i := range n {
		list = append(list, prefix+number(i))
	}
	return list
}

func awaitEmpty(t testing.TB, b *shoal.Broker) {
	t.Helper()
	Eventually(t, "nothing is left, and the bridge has no problem", func() bool {
		st := b.Bridges()[0]
		return st.Queued == 0 && st.DeadLetters == 0 && st.Problem == ""
	})
}

// The messages arrive by themselves afterwards, although no new one shows that the system is back.
func refusesEverything(t *testing.T, f Far) {
	if f.Refuse == nil {
		t.Skip("the other end cannot refuse messages")
	}
	b := Start(t, f.Bridge(t))
	publish(t, b, 0, 1)
	f.expect(t, 1)
	fix := f.Refuse(t, "")
	publish(t, b, 1, 50)
	Eventually(t, "the status has a problem", func() bool { return b.Bridges()[0].Problem != "" })
	require.LessOrEqual(t, b.Bridges()[0].Delivered, uint64(1))
	fix()
	f.expectAll(t, numbers("", 50))
	awaitEmpty(t, b)
}

// One device sends nothing but bad messages, and another one a bad one now and then.
func badMessages(t *testing.T, f Far) {
	if f.Refuse == nil {
		t.Skip("the other end cannot refuse messages")
	}
	b := Start(t, f.Bridge(t))
	publish(t, b, 0, 1)
	f.expect(t, 1)
	fix := f.Refuse(t, "bad")
	bad := numbers("bad", 43)
	send := func(topic, payload string) {
		require.NoError(t, b.Publish(t.Context(),
			shoal.Message{TopicName: topic, Payload: []byte(payload), QoS: 1}))
	}
	for _, payload := range bad[:40] {
		send("out/2", payload)
	}
	for i, payload := range bad[40:] {
		send("out/1", payload)
		publish(t, b, 1+10*i, 11+10*i)
	}
	f.expect(t, 31)
	Eventually(t, "the bad ones are dead letters", func() bool {
		st := b.Bridges()[0]
		return st.Queued == 0 && st.DeadLetters == len(bad)
	})
	require.EqualValues(t, 31, b.Bridges()[0].Delivered)
	q := shoal.DeadLetterQuery{Bridge: b.Bridges()[0].Name, Payloads: true}
	page, err := b.DeadLettersPage(t.Context(), q, shoal.Paging{})
	require.NoError(t, err)
	var listed []string
	for _, l := range page.Items {
		require.NotEmpty(t, l.Reason)
		listed = append(listed, string(l.Message.Payload))
	}
	require.ElementsMatch(t, bad, listed)

	fix()
	_, err = b.ResendDeadLetters(t.Context(), q)
	require.NoError(t, err)
	f.expectAll(t, append(numbers("", 31), bad...))
	awaitEmpty(t, b)
}

// Messages pile up while the first ones are written, so the next batch would be too large.
func slow(t *testing.T, f Far) {
	if f.Slow == nil {
		t.Skip("the other end cannot be slowed down")
	}
	b := Start(t, f.Bridge(t))
	for i := range 6 { // live traffic, which lets batches grow
		publish(t, b, i, i+1)
		f.expect(t, i+1)
	}
	f.Slow(t)
	publish(t, b, 6, 7)
	f.expect(t, 7)
	publish(t, b, 7, 150)
	f.expect(t, 150)
	awaitEmpty(t, b)
}
