package kepttest

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// sink is another system, which is offline until it is opened.
type sink struct {
	mu     sync.Mutex
	isOpen bool
	got    []int
	also   func(payload []byte) // may be nil
}

func (k *sink) take(_ context.Context, m shoal.Message) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.isOpen {
		return errors.New("the other system is away")
	}
	k.got = append(k.got, numberOf(m.Payload))
	if k.also != nil {
		k.also(m.Payload)
	}
	return nil
}

func (k *sink) open() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.isOpen = true
}

func (k *sink) count() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.got)
}

// requireNumbers waits until the sink has the numbers from 0 to n-1, in their order.
func (k *sink) requireNumbers(t *testing.T, n int) {
	t.Helper()
	require.Eventually(t, func() bool { return k.count() >= n }, time.Hour, time.Second)
	require.Equal(t, n, k.count())
	for i, got := range k.got {
		require.Equal(t, i, got)
	}
}

// bridge gives the messages of "t" to a sink.
type bridge struct{ to *sink }

func (bridge) Name() string { return "bridge" }

func (bridge) Bind(*shoal.BridgeHost) {}

func (b bridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"t"}, QoS: 1})
	if err != nil {
		return err
	}
	return b.to.read(ctx, sub)
}

// read gives the messages of a subscription to the sink, until the subscription ends.
func (k *sink) read(ctx context.Context, sub *shoal.Subscription) error {
	for m, err := range sub.All(ctx) {
		for err == nil && k.take(ctx, m) != nil {
			time.Sleep(time.Second)
			err = ctx.Err()
		}
		if err != nil {
			return err
		}
		m.Acknowledge()
	}
	return nil
}

// consumer is one of the operator's. option may be nil, and so may attend, which is called before
// the first message.
type consumer struct {
	name   string
	option func(*sink) shoal.Option
	attend func(*system, *sink)
}

var consumers = []consumer{
	{name: "bridge", option: func(k *sink) shoal.Option { return shoal.WithBridge(bridge{k}) }},
	{name: "handler", option: func(k *sink) shoal.Option {
		return shoal.WithSubscription("handler", []string{"t"}, k.take)
	}},
	{name: "named", attend: func(s *system, k *sink) {
		o := shoal.SubscribeOptions{Name: "named", AcknowledgeByHand: true}
		sub, err := s.broker(0).Subscribe(s.t.Context(), []string{"t"}, o)
		require.NoError(s.t, err)
		var reading sync.WaitGroup
		reading.Go(func() { _ = k.read(s.t.Context(), sub) })
		s.t.Cleanup(reading.Wait)
	}},
}

// attended has a sink for each of some consumers.
type attended struct {
	consumers []consumer
	sinks     []*sink
}

func attend(list ...consumer) *attended {
	a := &attended{consumers: list}
	for range list {
		a.sinks = append(a.sinks, new(sink))
	}
	return a
}

func (a *attended) options(more ...shoal.Option) func() []shoal.Option {
	for i, c := range a.consumers {
		if c.option != nil {
			more = append(more, c.option(a.sinks[i]))
		}
	}
	return with(more...)
}

// begin empties and closes the sinks, for another system.
func (a *attended) begin(s *system) {
	for i, c := range a.consumers {
		*a.sinks[i] = sink{}
		if c.attend != nil {
			c.attend(s, a.sinks[i])
		}
	}
}

// The outage is longer than a queue in memory may be.
func TestOutageLosesNothingWithoutAnySetting(t *testing.T) {
	longtest.SingleIfQuick(t)
	a := attend(consumers...)
	outage := func(n, size int) func(*testing.T, *system) {
		return func(t *testing.T, s *system) {
			a.begin(s)
			s.leave("backend", "t")
			s.leave("member", "$share/workers/t")
			s.publish(n, size)
			require.Contains(t, strings.Join(s.status().Warnings, "\n"), `the queue of the client "backend"`)
			for _, id := range []string{"backend", "member"} {
				c := s.connect(0, id)
				require.True(t, c.Ack.SessionPresent)
				require.Equal(t, n, c.Count(5*time.Second), id)
			}
			for _, k := range a.sinks {
				k.open()
				k.requireNumbers(t, n)
			}
			require.NotContains(t, strings.Join(s.status().Warnings, "\n"), "the queue of the client")
		}
	}
	t.Run("70 MB", func(t *testing.T) { everywhere(t, a.options(), outage(1100, 64<<10)) })
	t.Run("110,000 messages", func(t *testing.T) {
		longtest.Only(t, "each consumer takes 110,000 messages")
		everywhere(t, a.options(), outage(110_000, 0))
	})
}

// publishUntilAcknowledged publishes the numbers from 0 to n-1 as a client library does: after a
// connection has ended, it repeats the messages without an answer. refused is called at each end.
func (s *system) publishUntilAcknowledged(version packets.Version, n int, refused func()) {
	for acknowledged, isRepeated := 0, false; acknowledged < n; isRepeated = true {
		c := s.tryConnect(version, 1, "publisher")
		if c.Ack.ReasonCode.IsError() {
			c.Close()
			refused()
			time.Sleep(time.Second)
			continue
		}
		for i := acknowledged; i < n; i++ {
			c.Send(&packets.Publish{
				TopicName: "t", QoS: 1, PacketID: uint16(i + 1), Dup: isRepeated, Payload: payload(i, 0),
			})
			time.Sleep(20 * time.Millisecond) // the other nodes learn that the queue is full
		}
		for acknowledged < n {
			p, _ := c.TryNext()
			ack, ok := p.(*packets.PubAck)
			if !ok {
				refused()
				break
			}
			require.Equal(s.t, packets.PubAck{PacketID: uint16(acknowledged + 1)}, *ack)
			acknowledged++
		}
		c.Close()
	}
}

func TestOperatorMayLetAConsumerDrop(t *testing.T) {
	for _, c := range consumers {
		t.Run(c.name, func(t *testing.T) {
			a := attend(c)
			alone(t, a.options(shortQueues, shoal.WithDropWhenFull(c.name)), func(t *testing.T, s *system) {
				a.begin(s)
				time.Sleep(time.Minute)
				s.publish(100, 0)
				require.NotZero(t, s.single.Metrics().Dropped[shoal.DropQueueFull])
			})
		})
	}
}

type interceptor struct{ err error }

func (i interceptor) InterceptPublish(context.Context, *shoal.PublishEvent) error { return i.err }

func TestMQTT3GetsAnAcknowledgementOnlyIfTheRefusalIsMeant(t *testing.T) {
	send := func(s *system) *mqtttest.Client {
		c := s.connectAs(packets.V311, 0, "device")
		c.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: 1})
		return c
	}
	alone(t, with(shoal.WithHook(interceptor{errors.New("the database is down")})),
		func(_ *testing.T, s *system) { send(s).ExpectClosed() })
	alone(t, with(shoal.WithHook(interceptor{&shoal.Error{ReasonCode: packets.PayloadFormatInvalid}})),
		func(_ *testing.T, s *system) { mqtttest.Expect[*packets.PubAck](send(s)) })
}

func TestSubscriptionWithoutANameReturnsAnErrorAtItsGap(t *testing.T) {
	alone(t, with(), func(t *testing.T, s *system) {
		sub, err := s.single.Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{Buffer: 3})
		require.NoError(t, err)
		next := func() int {
			m, err := sub.Next(t.Context())
			if err != nil {
				require.ErrorIs(t, err, shoal.ErrQueueFull)
				return -1
			}
			return numberOf(m.Payload)
		}
		publish := func(numbers ...int) {
			for _, n := range numbers {
				require.NoError(t, s.single.Publish(t.Context(), shoal.Message{TopicName: "t", Payload: payload(n, 0)}))
			}
		}
		publish(1, 2, 3, 4, 5)
		require.Equal(t, 1, next())
		publish(6, 7)
		require.Equal(t, []int{2, 3, -1, 6, -1}, []int{next(), next(), next(), next(), next()})
		publish(8)
		require.Equal(t, 8, next())
	})
}

// lacking is a bridge that sets each message aside while its sink is offline.
type lacking struct{ bridge }

func (b lacking) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"t"}, QoS: 1})
	if err != nil {
		return err
	}
	return sub.Each(ctx, func(m shoal.Message) {
		if err := b.to.take(ctx, m); err != nil {
			h.SetAside(&m, shoal.Refusal{Reason: err.Error(), Retry: shoal.RetryAlways})
		}
		m.Acknowledge()
	})
}

func TestDeadLetterThatWaitsNeitherAgesNorDrops(t *testing.T) {
	k := new(sink)
	options := with(shoal.WithBridge(lacking{bridge{k}}), shoal.WithDeadLetterLimits(10_000, time.Minute))
	alone(t, options, func(t *testing.T, s *system) {
		s.publish(100, 1000)
		time.Sleep(5 * time.Minute)
		k.open()
		require.Eventually(t, func() bool { return k.count() >= 100 }, time.Hour, time.Second)
		time.Sleep(time.Minute)
		for i := range 100 {
			require.Contains(t, k.got, i)
		}
	})
}

func TestBrokersOwnSessionsCannotBeBanned(t *testing.T) {
	alone(t, with(), func(t *testing.T, s *system) {
		err := s.single.Ban(t.Context(), shoal.Ban{ClientID: "$shoal/shoal.delayed"})
		require.ErrorIs(t, err, shoal.ErrInvalidArgument)
		require.NoError(t, s.single.Ban(t.Context(), shoal.Ban{ClientID: shoal.TenantPrefix("acme") + "device"}))
	})
}

func TestFailingStoreGivesNoFinalAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := clustertest.NewSharedStorage()
		s := &system{t: t, cluster: clustertest.New(t, 3, clustertest.WithSharedStorage(store))}
		s.leave("backend", "t")
		store.FailWrites(errors.New("the store is away"))
		refusals := 0
		s.publishUntilAcknowledged(packets.V5, 20, func() {
			if refusals++; refusals == 3 {
				store.FailWrites(nil)
			}
		})
		require.GreaterOrEqual(t, refusals, 3)
		c := s.connect(0, "backend")
		for next := 0; next < 20; { // QoS 1 may come twice
			n := numberOf(c.Receive().Payload)
			require.LessOrEqual(t, n, next)
			next = max(next, n+1)
		}
	})
}
