package bridgetest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/memory"
)

// Source is a system from which a bridge takes messages. Its functions fail the test if there is an
// error.
type Source struct {
	// Bridge creates a bridge that only receives. It must publish what Send sends with QoS 1 and
	// RETAIN, to the topic prefix + name. prefix is empty or ends with a slash. A second bridge
	// continues where the first one has stopped.
	Bridge func(t testing.TB, prefix string) shoal.Bridge
	// Send sends a message, and returns when the system has it. name may have several levels.
	Send func(t testing.TB, name, payload string)
	// Away makes the system unreachable, and Back makes it reachable again, with its data. If they
	// are nil, this is not tested.
	Away, Back func(t testing.TB)
}

// RunInbound tests the direction from the other system to the broker. A message that the broker
// will never accept must become a dead letter (see [shoal.BridgeHost.SetAsideIncoming]). One that
// the broker cannot accept at present must wait, and the status must say so.
//
// Each test calls open for its own system. The tests run in parallel, except for the last one,
// which is the only one that calls Source.Away.
func RunInbound(t *testing.T, open func(t *testing.T) Source) {
	t.Helper()
	var running sync.WaitGroup
	for name, run := range map[string]func(*testing.T, Source){
		"SentWhileStopped": sentWhileStopped, "RefusedByTheBroker": refusedByTheBroker,
		"StoreFails": storeFails, "IntoATenant": intoATenant, "ReservedTopics": reservedTopics,
	} {
		running.Go(func() { t.Run(name, func(t *testing.T) { run(t, open(t)) }) })
	}
	running.Wait()
	t.Run("Unreachable", func(t *testing.T) { unreachable(t, open(t)) })
}

// start starts a broker with the bridge.
func (s *Source) start(t *testing.T, prefix string, opts ...shoal.Option) *shoal.Broker {
	t.Helper()
	opts = append(opts, shoal.WithAnonymous(), shoal.WithBridge(s.Bridge(t, prefix)))
	b, err := shoal.New(append(opts, shoal.WithMemoryOnly())...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { Stop(t, b) })
	return b
}

// listen is start, and waits until the bridge has published a message to prefix + probe. Messages
// that are sent before a new bridge has subscribed may be lost.
func (s *Source) listen(t *testing.T, prefix string, opts ...shoal.Option) *shoal.Broker {
	t.Helper()
	b := s.start(t, prefix, opts...)
	var sent time.Time
	Eventually(t, "the bridge listens", func() bool {
		if time.Since(sent) > time.Second/4 {
			s.Send(t, probe, probe)
			sent = time.Now()
		}
		return retained(t, b, prefix+probe) == probe
	})
	return b
}

// retained returns the payload of a retained message, or "".
func retained(t *testing.T, b *shoal.Broker, topic string) string {
	t.Helper()
	list, err := b.Retained(topic)
	require.NoError(t, err)
	if len(list) == 0 {
		return ""
	}
	return string(list[0].Payload)
}

func awaitRetained(t *testing.T, b *shoal.Broker, topic, payload string) {
	t.Helper()
	Eventually(t, payload+" is published to "+topic, func() bool {
		return retained(t, b, topic) == payload
	})
}

// awaitLetters waits for n dead letters, and returns them.
func awaitLetters(t *testing.T, b *shoal.Broker, n int) []shoal.DeadLetter {
	t.Helper()
	Eventually(t, fmt.Sprint(n, " dead letters are kept"), func() bool {
		return b.Bridges()[0].DeadLetters == n
	})
	q := shoal.DeadLetterQuery{Bridge: b.Bridges()[0].Name, Payloads: true}
	page, err := b.DeadLettersPage(t.Context(), q, shoal.Paging{})
	require.NoError(t, err)
	return page.Items
}

func resendLetters(t *testing.T, b *shoal.Broker) {
	t.Helper()
	q := shoal.DeadLetterQuery{Bridge: b.Bridges()[0].Name}
	Eventually(t, "the bridge takes the request", func() bool {
		_, err := b.ResendDeadLetters(t.Context(), q)
		return err == nil
	})
}

func sentWhileStopped(t *testing.T, s Source) {
	Stop(t, s.listen(t, "in/"))
	for _, name := range numbers("", 20) {
		s.Send(t, name, name)
	}
	b := s.start(t, "in/")
	for _, name := range numbers("", 20) {
		awaitRetained(t, b, "in/"+name, name)
	}
}

// The probe is the only retained message for which there is space.
func refusedByTheBroker(t *testing.T, s Source) {
	store := memory.New()
	b := s.listen(t, "in/", shoal.WithStorage(store),
		shoal.WithTotalLimits(shoal.TotalLimits{RetainedMessages: 1}))
	s.Send(t, "second", "refused")
	s.Send(t, probe, "later")
	awaitRetained(t, b, "in/"+probe, "later")
	letter := awaitLetters(t, b, 1)[0]
	require.Equal(t, "in/second", letter.Message.TopicName)
	require.Equal(t, "refused", string(letter.Message.Payload))
	require.Contains(t, letter.Reason, "retained")
	Stop(t, b)

	b = s.start(t, "in/", shoal.WithStorage(store))
	resendLetters(t, b)
	awaitRetained(t, b, "in/second", "refused")
	awaitEmpty(t, b)
}

// failingStore is a Storage whose commits can fail.
type failingStore struct {
	shoal.Storage
	fails atomic.Bool
}

func (s *failingStore) Commit(ctx context.Context, ops []shoal.Op) error {
	if s.fails.Load() {
		return errors.New("the disk fails")
	}
	return s.Storage.Commit(ctx, ops)
}

func storeFails(t *testing.T, s Source) {
	store := &failingStore{Storage: memory.New()}
	b := s.listen(t, "in/", shoal.WithStorage(store))
	store.fails.Store(true)
	for _, name := range numbers("", 5) {
		s.Send(t, name, name)
	}
	Eventually(t, "the status says that this broker is the cause", func() bool {
		return strings.Contains(b.Bridges()[0].Problem, "this broker does not accept")
	})
	store.fails.Store(false)
	awaitEmpty(t, b)
	for _, name := range numbers("", 5) {
		awaitRetained(t, b, "in/"+name, name)
	}
}

func intoATenant(t *testing.T, s Source) {
	acme := shoal.TenantPrefix("acme")
	b := s.listen(t, acme)
	s.Send(t, shoal.TenantPrefix("other")+"cmd", "forged")
	s.Send(t, "cmd", "meant")
	awaitRetained(t, b, acme+"cmd", "meant")
	require.Equal(t, "forged", string(awaitLetters(t, b, 1)[0].Message.Payload))
}

// A message cannot choose a tenant or a topic of the broker, also not as a dead letter.
func reservedTopics(t *testing.T, s Source) {
	b := s.listen(t, "", shoal.WithTotalLimits(shoal.TotalLimits{RetainedMessages: 1}))
	reserved := []string{shoal.TenantPrefix("acme") + "cmd", "$SYS/forged"}
	for _, name := range reserved {
		s.Send(t, name, "forged")
	}
	awaitLetters(t, b, 2)
	s.Send(t, "last", "refused")
	awaitLetters(t, b, 3)
	require.NoError(t, b.SetTotalLimits(shoal.TotalLimits{}))
	resendLetters(t, b)
	awaitRetained(t, b, "last", "refused")
	awaitLetters(t, b, 2)
	for _, name := range reserved {
		require.Empty(t, retained(t, b, name))
	}
}

func unreachable(t *testing.T, s Source) {
	if s.Away == nil {
		t.Skip("the other end cannot be taken away")
	}
	b := s.listen(t, "in/")
	s.Away(t)
	Eventually(t, "the status has a problem", func() bool { return b.Bridges()[0].Problem != "" })
	s.Back(t)
	s.Send(t, "after", "back")
	awaitRetained(t, b, "in/after", "back")
	awaitEmpty(t, b)
}
