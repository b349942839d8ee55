package webhook_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// These tests run the loop of webhooks and of PostgreSQL in virtual time, with their defaults.

// system is a bridge together with the system behind it, which takes 20 ms for an attempt.
type system struct {
	t      *testing.T
	b      *shoal.Broker
	batch  int
	answer func(payloads []string) error // is called with mu held

	mu       sync.Mutex
	perItem  time.Duration
	arrived  []string
	attempts int
}

const systemTimeout = 10 * time.Second

func (*system) Name() string           { return "system" }
func (*system) Bind(*shoal.BridgeHost) {}

func (s *system) Run(ctx context.Context, h *shoal.BridgeHost) error {
	options := shoal.BridgeSubscription{Filters: []string{"out/#"}, QoS: 1}
	sub, err := h.Subscribe(ctx, options)
	if err != nil {
		return err
	}
	return delivery.Run(ctx, sub, s, delivery.Config{
		Host: h, Subscription: options, Batch: s.batch, BatchBytes: 1 << 20, Timeout: systemTimeout,
		FirstPause: 500 * time.Millisecond, LongestPause: 30 * time.Second, DeadLetterTopic: "letters",
	})
}

func (s *system) Send(_ context.Context, batch []shoal.Message) ([]error, error) {
	var payloads []string
	for i := range batch {
		payloads = append(payloads, string(batch[i].Payload))
	}
	s.mu.Lock()
	took := 20*time.Millisecond + time.Duration(len(batch))*s.perItem
	s.mu.Unlock()
	time.Sleep(min(took, systemTimeout))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.attempts++
	if took > systemTimeout {
		return nil, failure(delivery.TimedOut)
	}
	err := s.answer(payloads)
	if err == nil {
		s.arrived = append(s.arrived, payloads...)
	}
	return nil, err
}

func failure(kind delivery.Kind) error { return &delivery.Error{Kind: kind, Err: errors.New("no")} }

func isBad(payload string) bool { return strings.HasPrefix(payload, "bad") }

func failingAtBad(kind delivery.Kind) func([]string) error {
	return func(payloads []string) error {
		if slices.ContainsFunc(payloads, isBad) {
			return failure(kind)
		}
		return nil
	}
}

func failingFor(d time.Duration, kind delivery.Kind) func([]string) error {
	until := time.Now().Add(d)
	return func([]string) error {
		if time.Now().Before(until) {
			return failure(kind)
		}
		return nil
	}
}

func startSystem(t *testing.T, batch int, answer func([]string) error) *system {
	s := &system{t: t, batch: batch, answer: answer}
	s.b = bridgetest.Start(t, s)
	return s
}

// send publishes n numbered payloads as a client, and returns them.
func (s *system) send(client, prefix string, n int) (payloads []string) {
	conn, err := s.b.Dial(s.t.Context())
	require.NoError(s.t, err)
	c := mqtttest.New(s.t, conn, packets.V5)
	c.Connect(&packets.Connect{ClientID: client, CleanStart: true})
	for i := range n {
		payloads = append(payloads, prefix+strconv.Itoa(i))
		require.Equal(s.t, packets.Success, c.Publish(1, "out/"+client, payloads[i]))
	}
	c.Disconnect()
	return payloads
}

// after returns what has arrived after some time, and the number of attempts.
func (s *system) after(d time.Duration) (arrived []string, attempts int) {
	time.Sleep(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.arrived), s.attempts
}

func (s *system) status() shoal.BridgeStatus { return s.b.Bridges()[0] }

func TestOutageKeepsTheOrder(t *testing.T) {
	t.Parallel()
	for _, kind := range []delivery.Kind{delivery.Unavailable, delivery.Failed} {
		synctest.Test(t, func(t *testing.T) {
			s := startSystem(t, 100, failingFor(5*time.Minute, kind))
			sent := s.send("a", "first", 200)
			time.Sleep(time.Minute)
			sent = append(sent, s.send("a", "second", 200)...)
			_, attempts := s.after(3 * time.Minute)
			require.Less(t, attempts, 500, "about one for each message")
			require.Equal(t, "no", s.status().Problem)
			require.Greater(t, time.Since(s.status().ProblemSince), 3*time.Minute)
			arrived, _ := s.after(2 * time.Minute)
			require.Equal(t, sent, arrived)
			require.Zero(t, s.status().SetAside)
			require.Empty(t, s.status().Problem)
		})
	}
}

func TestQueuedQoS0OutlastsAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &system{t: t, batch: 100, answer: failingFor(time.Minute, delivery.Unavailable)}
		s.b = bridgetest.Start(t, s, shoal.WithQueuedQoS0())
		var sent []string
		for i := range 3000 { // more than the subscription's buffer has
			sent = append(sent, strconv.Itoa(i))
			m := shoal.Message{TopicName: "out/a", Payload: []byte(sent[i]), QoS: packets.QoS(i % 7 / 6)}
			require.NoError(t, s.b.Publish(t.Context(), m))
		}
		arrived, _ := s.after(3 * time.Minute)
		require.Equal(t, sent, arrived)
	})
}

func TestLongBacklogOutlastsFailures(t *testing.T) {
	t.Parallel()
	for _, kind := range []delivery.Kind{delivery.Failed, delivery.Refused} {
		synctest.Test(t, func(t *testing.T) {
			s := startSystem(t, 100, failingFor(3*time.Minute, kind))
			sent := append(s.send("a", "a", 900), s.send("b", "b", 900)...)
			time.Sleep(170 * time.Second)
			require.NotEmpty(t, s.status().Problem)
			arrived, _ := s.after(time.Minute)
			require.Equal(t, slices.Sorted(slices.Values(sent)), slices.Sorted(slices.Values(arrived)))
			require.Zero(t, s.status().DeadLetters)
			require.Zero(t, s.b.Metrics().Dropped[shoal.DropRefused])
		})
	}
}

// Nothing shows that a message is at fault, so none may be dropped for its age.
func TestSystemThatFailsAtEverythingIsDown(t *testing.T) {
	t.Parallel()
	for _, outage := range []time.Duration{5 * time.Minute, 2 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			s := &system{t: t, batch: 100, answer: failingFor(outage, delivery.Failed)}
			s.b = bridgetest.Start(t, s, shoal.WithDeadLetterLimits(0, 10*time.Second))
			sent := s.send("a", "", 3000)
			time.Sleep(outage - time.Second)
			require.Contains(t, s.status().Problem, "no")
			arrived, _ := s.after(5 * time.Minute)
			require.Len(t, arrived, len(sent))
			if outage < 10*time.Minute {
				require.Equal(t, sent, arrived)
				require.Zero(t, s.status().SetAside)
			}
			require.Zero(t, s.status().DeadLetters)
			require.Empty(t, s.status().Problem)
			require.Empty(t, s.b.Metrics().Dropped)
		})
	}
}

func TestLongRunOfBadMessagesIsPassedInTheEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := startSystem(t, 100, failingAtBad(delivery.Failed))
		s.send("a", "bad", 1500)
		good := s.send("b", "good", 3)
		arrived, _ := s.after(15 * time.Minute)
		require.Equal(t, good, arrived)
		require.Equal(t, 1500, s.status().DeadLetters)
	})
}

func TestOneBadMessageWhateverTheAnswer(t *testing.T) {
	t.Parallel()
	for _, kind := range []delivery.Kind{delivery.Failed, delivery.Refused} {
		for _, batch := range []int{1, 100} {
			synctest.Test(t, func(t *testing.T) {
				s := startSystem(t, batch, failingAtBad(kind))
				s.send("a", "bad", 1)
				good := s.send("a", "good", 20)
				arrived, _ := s.after(5 * time.Second)
				require.Equal(t, good, arrived)
				_, attempts := s.after(5 * time.Second)
				_, later := s.after(10 * time.Minute)
				require.Equal(t, attempts, later, "the letter waits for an operator")
				require.Equal(t, 1, s.status().DeadLetters)
				require.Empty(t, s.status().Problem)
			})
		}
	}
}

// The device sends four times as fast as the system refuses.
func TestDeviceThatSendsOnlyBadMessages(t *testing.T) {
	t.Parallel()
	for _, kind := range []delivery.Kind{delivery.Failed, delivery.Refused} {
		synctest.Test(t, func(t *testing.T) {
			s := startSystem(t, 1, failingAtBad(kind))
			var good []string
			for round := range 4 {
				for range 3 {
					s.send("a", "bad", 200)
					time.Sleep(time.Second)
				}
				good = append(good, s.send("b", "good"+strconv.Itoa(round), 1)...)
				arrived, _ := s.after(15 * time.Second)
				require.Equal(t, good, arrived)
			}
			require.Equal(t, 2400, s.status().DeadLetters)
		})
	}
}

func TestMessageThatCrashesTheSystem(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var back time.Time
		s := startSystem(t, 100, func(payloads []string) error {
			if time.Now().Before(back) {
				return errors.New("connection refused")
			}
			err := failingAtBad(delivery.Failed)(payloads)
			if err != nil {
				back = time.Now().Add(2 * time.Second)
			}
			return err
		})
		s.send("a", "bad", 1)
		good := s.send("a", "good", 3)
		arrived, _ := s.after(3 * time.Minute)
		require.Equal(t, good, arrived)
		require.Equal(t, 1, s.status().DeadLetters)
	})
}

func TestBatchesFitTheTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &system{t: t, batch: 100, answer: failingFor(time.Minute, delivery.Unavailable), perItem: 200 * time.Millisecond}
		s.b = bridgetest.Start(t, s)
		sent := s.send("a", "slow", 1000)
		arrived, _ := s.after(time.Minute + 250*time.Second)
		require.Equal(t, sent, arrived, "they take 200 s at least")
		s.mu.Lock()
		s.perItem, s.attempts = 0, 0
		s.mu.Unlock()
		s.send("a", "fast", 1000)
		_, attempts := s.after(time.Minute)
		require.Less(t, attempts, 15, "the batches have grown again")
		require.Zero(t, s.status().SetAside)
	})
}

// The backlog leaves no space for dead letters, and only their messages can make any.
func TestRefusalsAtTheLimitOfTheBacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &system{t: t, batch: 100, answer: failingFor(time.Hour, delivery.Unavailable)}
		s.b = bridgetest.Start(t, s, shoal.WithStorage(paged{memory.New()}), shoal.WithBacklogLimit(20_000),
			shoal.WithBacklogWindow(4), shoal.WithLimits(shoal.Limits{InFlight: 10}))
		sent := 0
		for s.b.Publish(t.Context(), shoal.Message{TopicName: "out/a", QoS: 1}) == nil {
			sent++
			require.Less(t, sent, 10_000)
			time.Sleep(100 * time.Millisecond)
		}
		s.mu.Lock()
		s.answer = failingFor(2*time.Minute, delivery.Refused)
		s.mu.Unlock()
		time.Sleep(time.Minute)
		require.NotEmpty(t, s.status().Problem)
		arrived, _ := s.after(3 * time.Minute)
		require.Len(t, arrived, sent)
	})
}

// paged is a store that keeps backlogs.
type paged struct{ *memory.Store }

func (paged) Paged(shoal.Storage) bool { return true }

// filling is a store that can be full.
type filling struct {
	*memory.Store
	full atomic.Bool
}

func (f *filling) Full(context.Context) bool { return f.full.Load() }

// The messages that cannot be dead-lettered are all that the bridge may have, so it must try them
// again.
func TestRefusalsWhileTheStoreIsFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := &filling{Store: memory.New()}
		s := &system{t: t, batch: 100, answer: failingFor(time.Hour, delivery.Unavailable)}
		s.b = bridgetest.Start(t, s, shoal.WithStorage(store), shoal.WithLimits(shoal.Limits{InFlight: 10}))
		sent := s.send("a", "", 50)
		store.full.Store(true)
		for s.b.Publish(t.Context(), shoal.Message{TopicName: "out/a", QoS: 1}) == nil {
			sent = append(sent, "")
			time.Sleep(time.Second)
		}
		s.mu.Lock()
		s.answer = failingFor(2*time.Minute, delivery.Refused)
		s.mu.Unlock()
		time.Sleep(time.Minute)
		require.Contains(t, s.status().Problem, "dead letters cannot be stored")
		arrived, _ := s.after(2 * time.Minute)
		require.Equal(t, sent, arrived)
	})
}
