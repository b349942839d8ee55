package mqtt_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// failing refuses messages of the bridge while it is on, like a broker whose store fails.
type failing struct {
	on      atomic.Bool
	refused atomic.Int64
}

func (f *failing) InterceptPublish(_ context.Context, e *shoal.PublishEvent) error {
	switch {
	case string(e.Message.Payload) == "forbidden":
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	case f.on.Load():
		f.refused.Add(1)
		return errors.New("the disk is full")
	}
	return nil
}

// A message that the other broker cannot accept at the moment is sent again. One that it will never
// accept becomes a dead letter.
func TestOtherBrokerCannotAccept(t *testing.T) {
	t.Parallel()
	f := new(failing)
	far, err := shoal.New(shoal.WithAnonymous(), shoal.WithListen("tcp://127.0.0.1:0"),
		shoal.WithHook(f))
	require.NoError(t, err)
	require.NoError(t, far.Start(context.Background()))
	defer bridgetest.Stop(t, far)
	addr := far.Addrs()[0].String()
	w := join(t, addr, "observer", "#")
	b := bridgetest.Start(t, mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://" + addr}, ClientID: "bridge", Out: []mqtt.Rule{{Filter: "#"}},
	}))
	f.on.Store(true)
	for qos, payload := range []string{1: "one", 2: "two"} {
		if qos > 0 {
			require.NoError(t, b.Publish(t.Context(), shoal.Message{
				TopicName: "t", Payload: []byte(payload), QoS: packets.QoS(qos),
			}))
		}
	}
	bridgetest.Eventually(t, "both were refused twice", func() bool { return f.refused.Load() >= 4 })
	f.on.Store(false)
	w.await(t, 2)
	require.Equal(t, []string{"one", "two"}, w.payloads())
	require.Zero(t, b.Metrics().Dropped[shoal.DropRefused])
	require.NoError(t, b.Publish(t.Context(),
		shoal.Message{TopicName: "t", Payload: []byte("forbidden"), QoS: 1}))
	bridgetest.Eventually(t, "the forbidden one is kept", func() bool {
		return b.Bridges()[0].DeadLetters == 1
	})
}

// picky refuses the payloads with a prefix.
type picky struct {
	code   packets.ReasonCode
	prefix atomic.Pointer[string]
	slow   atomic.Bool
}

func (p *picky) InterceptPublish(_ context.Context, e *shoal.PublishEvent) error {
	if p.slow.Load() {
		time.Sleep(time.Millisecond)
	}
	if prefix := p.prefix.Load(); prefix != nil && strings.HasPrefix(string(e.Message.Payload), *prefix) {
		return &shoal.Error{ReasonCode: p.code}
	}
	return nil
}

func (p *picky) refuse(_ testing.TB, prefix string) (mend func()) {
	p.prefix.Store(&prefix)
	return func() { p.prefix.Store(nil) }
}

func (p *picky) start(t *testing.T) *shoal.Broker {
	far, err := shoal.New(shoal.WithAnonymous(), shoal.WithListen("tcp://127.0.0.1:0"), shoal.WithHook(p))
	require.NoError(t, err)
	require.NoError(t, far.Start(t.Context()))
	t.Cleanup(func() { bridgetest.Stop(t, far) })
	return far
}

func TestContractWithRefusals(t *testing.T) {
	t.Parallel()
	for name, code := range longtest.Cases(t, map[string]packets.ReasonCode{
		"final": packets.NotAuthorized, "temporary": packets.QuotaExceeded,
	}, "final") {
		t.Run(name, func(t *testing.T) {
			bridgetest.Run(t, func(t *testing.T) bridgetest.Far {
				p := &picky{code: code}
				far := contract(t, p.start(t).Addrs()[0].String(), packets.V5)
				far.Send = nil
				far.Refuse = p.refuse
				far.Slow = func(testing.TB) { p.slow.Store(true) }
				return far
			})
		})
	}
}

func TestLateRetainedMessageReplacesNoNewerOne(t *testing.T) {
	t.Parallel()
	p := &picky{code: packets.NotAuthorized}
	far, mend := p.start(t), p.refuse(t, "old")
	b := bridgetest.Start(t, mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://" + far.Addrs()[0].String()}, ClientID: "bridge", Out: []mqtt.Rule{{Filter: "#"}},
	}))
	retain := func(payload string) {
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "t", Payload: []byte(payload), QoS: 1, Retain: true}))
	}
	retain("old")
	bridgetest.Eventually(t, "it is refused", func() bool { return b.Bridges()[0].DeadLetters == 1 })
	time.Sleep(10 * time.Millisecond) // times of arrival have steps
	retain("new")
	bridgetest.Eventually(t, "it is accepted", func() bool { return b.Bridges()[0].Delivered == 1 })
	mend()
	_, err := b.ResendDeadLetters(t.Context(), shoal.DeadLetterQuery{Bridge: b.Bridges()[0].Name})
	require.NoError(t, err)
	bridgetest.Eventually(t, "both have crossed", func() bool { return b.Bridges()[0].Delivered == 2 })
	retained, err := far.Retained("t")
	require.NoError(t, err)
	require.Equal(t, "new", string(retained[0].Payload))
}
