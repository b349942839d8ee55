package behaviour_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// The test makes random situations, asks Explain, publishes, and compares with what the client gets.
func TestExplainAgreesWithWhatHappens(t *testing.T) {
	longtest.SingleIfQuick(t)
	situations := longtest.Or(t, 60, 300)
	everywhere(t, withRules(), func(t *testing.T, w *operated) {
		verdicts := make(map[shoal.Verdict]int)
		for seed := range situations {
			s := situation{operated: w, Rand: rand.New(rand.NewPCG(uint64(seed), 0)), id: fmt.Sprint(seed)}
			verdicts[s.try()]++
		}
		require.Less(t, verdicts[shoal.VerdictMaybe], situations/5, "an answer must commit itself")
		require.Greater(t, min(verdicts[shoal.VerdictDelivered], verdicts[shoal.VerdictQueued],
			verdicts[shoal.VerdictNotDelivered]), situations/20, verdicts)
	})
}

// situation is one client with its limits, subscriptions and queue.
type situation struct {
	*operated
	*rand.Rand
	id      string
	options []option
	client  *mqtttest.Client // nil while it is away
}

func oneOf[T any](s *situation, values ...T) T { return values[s.IntN(len(values))] }

func (s *situation) try() shoal.Verdict {
	s.arrange()
	r := shoal.ExplainRequest{
		ClientID: s.id, Topic: oneOf(s, "a/x", "a/x", "a/x", "a/hidden", "b", "secret/x"),
		QoS: packets.Some(oneOf[packets.QoS](s, 0, 1, 1, 2)), PayloadSize: oneOf(s, 1, 200, 900, 3000),
	}
	x, err := s.node(s.IntN(3)).Explain(s.t.Context(), r)
	require.NoError(s.t, err)
	require.NoError(s.t, s.node(s.IntN(3)).Publish(s.t.Context(), shoal.Message{
		TopicName: r.Topic, QoS: r.QoS.Value, Payload: []byte(strings.Repeat("!", r.PayloadSize)),
	}))
	time.Sleep(10 * time.Millisecond) // QoS 0 is still on its way
	happened := shoal.VerdictNotDelivered
	if got, qos := s.receive(false); got {
		happened = shoal.VerdictDelivered
		require.Equal(s.t, x.QoS, qos, "situation %s: %+v: %s", s.id, r, texts(x))
	}
	if got, _ := s.receive(true); got && happened != shoal.VerdictDelivered {
		happened = shoal.VerdictQueued
	}
	if x.Verdict != shoal.VerdictMaybe {
		require.Equal(s.t, happened, x.Verdict, "situation %s: %+v: %s", s.id, r, texts(x))
	}
	s.client.Disconnect()
	require.NoError(s.t, s.node(0).DeleteSession(s.t.Context(), s.id))
	return x.Verdict
}

func (s *situation) arrange() {
	limits := shoal.Limits{
		QueuedMessages: oneOf(s, 3, 6, 1000), QueuedBytes: oneOf(s, 2500, 6000, 1<<20),
		WhenFull: oneOf(s, shoal.QueueWait, shoal.QueueDropNewest, shoal.QueueDropOldest),
	}
	for i := range 3 {
		require.NoError(s.t, s.node(i).SetLimits(limits))
	}
	window := oneOf[uint16](s, 1, 2, 100)
	largest := oneOf[uint32](s, 500, 1<<20, 1<<20, 1<<20)
	s.options = []option{user(oneOf(s, "anna", "picky")), func(p *packets.Connect) {
		p.Properties.ReceiveMaximum = packets.Some(window)
		p.Properties.MaximumPacketSize = packets.Some(largest)
	}}
	s.client = s.connect(s.IntN(3), s.id, s.options...)
	s.client.Manual = true
	for range 1 + s.IntN(2) {
		s.client.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{{
			TopicFilter: oneOf(s, "a/#", "a/+", "a/x", "b", "$share/g/a/x", "secret/#"),
			QoS:         oneOf[packets.QoS](s, 0, 1, 1, 2),
		}}})
	}
	if s.IntN(2) == 0 {
		s.client.Disconnect()
		s.client = nil
	}
	for range oneOf(s, 0, 1, 3, 8) {
		m := shoal.Message{TopicName: "a/x", QoS: 1, Payload: make([]byte, oneOf(s, 10, 300, 1000))}
		if s.IntN(3) == 0 {
			m.Properties.MessageExpiryInterval = packets.Some(uint32(5))
		}
		require.NoError(s.t, s.node(0).Publish(s.t.Context(), m))
	}
	time.Sleep(oneOf(s, time.Second/10, 10*time.Second))
}

// receive reads until nothing more comes, and reports whether the message was among it. With drain,
// the client connects again and acknowledges everything.
func (s *situation) receive(drain bool) (got bool, qos packets.QoS) {
	if drain {
		s.client = s.connect(s.IntN(3), s.id, s.options...)
	} else if s.client == nil {
		return false, 0
	}
	for s.client.Timeout = 50 * time.Millisecond; ; {
		p, err := s.client.TryNext()
		require.NoError(s.t, err)
		if p == nil {
			s.client.Timeout = 5 * time.Second
			return got, qos
		}
		if d, ok := p.(*packets.Disconnect); ok { // the client is told that it has lost a message
			require.Equal(s.t, packets.QuotaExceeded, d.ReasonCode, "situation %s", s.id)
			require.False(s.t, drain, "situation %s", s.id)
			return got, qos
		}
		if m, ok := p.(*packets.Publish); ok && m.Payload[0] == '!' {
			got = true
			qos = max(qos, m.QoS)
		}
	}
}
