package engine

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// withMemory starts a broker with a memory limit of 1,000 bytes. used has the number of bytes that
// it seems to use.
func withMemory(t *testing.T, used *atomic.Uint64) *Broker {
	b := New(Config{MemoryLimit: 1000})
	require.NotNil(t, b.memory)
	b.memory = memory.NewOf(1000, used.Load, func() {})
	b.initLimits()
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { _ = b.Shutdown(context.WithoutCancel(t.Context())) })
	return b
}

func connectTo(t *testing.T, b *Broker, v packets.Version,
	id string,
) (*mqtttest.Client, packets.ReasonCode) {
	conn, err := b.Dial(t.Context())
	require.NoError(t, err)
	cl := mqtttest.New(t, conn, v)
	t.Cleanup(cl.Close)
	return cl, cl.TryConnect(&packets.Connect{
		ProtocolVersion: v, ClientID: id,
		CleanStart: true,
	}).ReasonCode
}

// Without free memory, new clients, subscriptions and messages are refused with a reason. Connected
// clients stay connected. When there is memory again, everything works.
func TestLoadIsRefusedWithoutMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var used atomic.Uint64
		b := withMemory(t, &used)
		b.cfg.Compatibility.RefusalCodes = true
		sub, _ := connectTo(t, b, packets.V5, "sub")
		sub.Subscribe(1, "t")
		pub, _ := connectTo(t, b, packets.V5, "pub")
		old, _ := connectTo(t, b, packets.V311, "old")
		require.Equal(t, packets.Success, pub.Publish(1, "t", "before"))
		sub.ExpectPublish("t", "before")

		used.Store(950)
		time.Sleep(time.Second)
		_, code := connectTo(t, b, packets.V5, "more")
		require.Equal(t, packets.ServerBusy, code)
		_, code = connectTo(t, b, packets.V311, "more3")
		require.Equal(t, packets.ServerUnavailable, code)
		more := &packets.Subscribe{
			PacketID:      7,
			Subscriptions: []packets.Subscription{{TopicFilter: "u"}},
		}
		require.Equal(t, packets.QuotaExceeded, sub.SubscribeWith(more).ReasonCodes[0])
		began := time.Now()
		require.Equal(t, packets.QuotaExceeded, pub.Publish(2, "t", "too much"))
		require.GreaterOrEqual(t, time.Since(began), limits.MemoryTimeout,
			"it is held for a while before it is refused")
		pub.PublishAsync(&packets.Publish{TopicName: "t", Payload: []byte("QoS 0")})
		old.PublishAsync(&packets.Publish{
			TopicName: "t", QoS: 1, PacketID: 1,
			Payload: []byte("3.1.1 cannot be told"),
		})
		old.ExpectNothing(time.Minute)
		require.Contains(t, strings.Join(b.LimitStatus().Problems, "\n"), "1 publishers wait for free memory")
		err := b.Publish(t.Context(), Message{TopicName: "t", QoS: 1})
		require.Equal(t, packets.QuotaExceeded, errs.ReasonCodeOf(err, 0))
		pub.Quiesce()
		sub.ExpectQuiet()
		m := b.Metrics()
		require.EqualValues(t, 4, m.Dropped[metrics.DropMemory])
		require.EqualValues(t, 950, m.MemoryUsed)
		require.EqualValues(t, 1000, m.MemoryLimit)
		require.EqualValues(t, 7, m.Refused["memory"])

		pub.PublishAsync(&packets.Publish{
			TopicName: "t", QoS: 1, PacketID: 9,
			Payload: []byte("patience"),
		})
		time.Sleep(limits.MemoryTimeout / 2)
		used.Store(500)
		sub.ExpectPublish("t", "patience")
		old.ExpectClosed() // so that it repeats the message, for which there was no memory
		_, code = connectTo(t, b, packets.V5, "more")
		require.Equal(t, packets.Success, code)
		require.Equal(t, packets.Success, sub.SubscribeWith(more).ReasonCodes[0])
	})
}

// Packets that have not arrived completely need memory as well. Without free memory, the broker
// reads no more of them, and closes the connections after a while.
func TestIncompletePacketsAreBoundedByTheMemoryLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(Config{MemoryLimit: 1, Limits: limits.Limits{MaximumPacketSize: 64 << 20}})
		b.memory = memory.NewOf(3<<20, func() uint64 { return 1 << 20 }, func() {})
		b.initLimits()
		require.NoError(t, b.Start(t.Context()))
		t.Cleanup(func() { _ = b.Shutdown(context.WithoutCancel(t.Context())) })
		cl, code := connectTo(t, b, packets.V5, "large")
		require.Equal(t, packets.Success, code)
		require.False(t, cl.Publish(1, "t", string(make([]byte, 500<<10))).IsError())
		p, err := packets.Append(nil, &packets.Publish{
			TopicName: "t", QoS: 1, PacketID: 9, Payload: make([]byte, 4<<20),
		}, packets.V5)
		require.NoError(t, err)
		began := time.Now()
		cl.SendRaw(p)
		cl.ExpectDisconnect(packets.QuotaExceeded)
		require.GreaterOrEqual(t, time.Since(began), limits.MemoryTimeout)
		_, code = connectTo(t, b, packets.V5, "other")
		require.Equal(t, packets.Success, code)
	})
}

// A session counts for the tenant that its ClientID names, even if 0.9 has stored another one with
// it, and after its end for nobody.
func TestSessionCountsForTheTenantOfItsClientID(t *testing.T) {
	b := New(Config{})
	s := b.newSession("$shoal/tenant/acme/s")
	s.setCreator(fsm.Creator{Known: true, Name: "ann", Tenant: "by-name"})
	s.enter(PhaseOwned)
	_, err := s.subscribe(&Subscription{s: s, filter: "t", qos: 1}, decision{})
	require.NoError(t, err)
	s.queue.Resume(core.Entry{Msg: &core.Message{TopicName: "t"}, QoS: 1})
	s.countInQuota()
	b.sessions.put(s)
	used := func(a *limits.Account) [3]int64 {
		return [3]int64{
			a.Used(limits.Sessions), a.Used(limits.Subscriptions),
			a.Used(limits.QueuedBytes),
		}
	}
	all := [3]int64{1, 1, int64(s.queue.Bytes())}
	require.Equal(t, all, used(&b.totals.Whole))
	s.countInQuota()
	acme := b.totals.Open("acme")
	require.Equal(t, all, used(&b.totals.Whole))
	require.Equal(t, all, used(acme))
	s.End()
	require.Equal(t, [3]int64{}, used(&b.totals.Whole))
	b.totals.Close(acme)
	require.Zero(t, b.totals.Parts())
}
