package behaviour_test

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// traced returns the events that a trace from the first node sees while fn runs.
func (w *operated) traced(o shoal.TraceOptions, fn func()) []shoal.TraceEvent {
	w.t.Helper()
	trace, err := w.node(0).Trace(w.t.Context(), o)
	require.NoError(w.t, err)
	fn()
	time.Sleep(time.Second)
	require.NoError(w.t, trace.Close())
	return collect(w.t, trace.All(w.t.Context()))
}

// steps returns the main fields of each event as one text, sorted.
func steps(events []shoal.TraceEvent) []string {
	return slices.Sorted(slices.Values(project(events, func(e shoal.TraceEvent) string {
		return strings.Join(strings.Fields(fmt.Sprintln(e.Kind, e.ClientID, e.Packet, e.Topic,
			e.TopicFilter, e.Peer, e.Reason)), " ")
	})))
}

func TestTraceAFilter(t *testing.T) {
	everywhere(t, withRules(queueOf(1)), func(t *testing.T, w *operated) {
		sub, pub := w.connect(2, "sub"), w.connect(1, "pub")
		w.absent(2, "full", "a/1", "other")
		w.publish(0, "other", "fills the queue")
		large := strings.Repeat("x", 100_000) // it is not copied into the outbox
		events := w.traced(shoal.TraceOptions{Filter: "a/#", PayloadBytes: 5}, func() {
			sub.Subscribe(2, "+/1")
			sub.Subscribe(1, "b")
			pub.Publish(2, "a/1", large)
			sub.ExpectPublish("a/1", large)
			pub.Publish(1, "b", "not traced")
			sub.ExpectPublish("b", "not traced")
			sub.Quiesce()
			pub.Publish(0, "a/2", "for nobody")
		})
		want := []string{
			"packet_in sub SUBSCRIBE +/1", "packet_out sub SUBACK +/1",
			"packet_in pub PUBLISH a/1", "routed pub a/1", "packet_out pub PUBREC a/1",
			"packet_in pub PUBREL a/1", "packet_out pub PUBCOMP a/1",
			"delivered sub a/1 +/1", "packet_out sub PUBLISH a/1", "packet_in sub PUBREC a/1",
			"packet_out sub PUBREL a/1", "packet_in sub PUBCOMP a/1", "acknowledged sub a/1",
			"dropped full a/1 queue_full", "skipped full a/1 a/1 queue_full",
			"packet_in pub PUBLISH a/2", "routed pub a/2 no_subscribers",
		}
		if w.cluster != nil {
			want = append(want, "forwarded a/1 c03", "received a/1 c02")
		}
		slices.Sort(want)
		require.Equal(t, want, steps(events))
		for _, e := range events {
			require.NotEmpty(t, e.Text)
			if e.Kind == shoal.TracePacketOut && e.Packet == "PUBLISH" {
				require.Equal(t, []any{w.name(2), len(large), "xxxxx"}, []any{e.Node, e.Size, string(e.Payload)})
			}
		}
	})
}

func TestTraceAClient(t *testing.T) {
	everywhere(t, withRules(), func(t *testing.T, w *operated) {
		other := w.connect(1, "other")
		other.Subscribe(0, "acme/t")
		events := w.traced(shoal.TraceOptions{ClientID: "c"}, func() {
			c := w.connect(1, "c", user("tenant"), func(p *packets.Connect) { p.Password = []byte("pw-7") })
			c.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{
				{TopicFilter: "t", NoLocal: true}, {TopicFilter: "$own"},
			}})
			alias := packets.Properties{TopicAlias: packets.Some[uint16](1)}
			c.PublishWith(&packets.Publish{TopicName: "t", Payload: []byte("private"), Properties: alias})
			c.PublishWith(&packets.Publish{Payload: []byte("private"), Properties: alias})
			other.Publish(1, "elsewhere", "not traced")
			c.Disconnect()
			w.connect(2, "c", user("tenant")) // the trace follows to another node
		})
		want := []string{
			"packet_in c CONNECT", "packet_out c CONNACK", "packet_in c SUBSCRIBE acme/t",
			"packet_in c SUBSCRIBE $own", "refused c $own", "packet_out c SUBACK $own",
			"packet_in c DISCONNECT", "closed c", "packet_in c CONNECT", "packet_out c CONNACK",
		}
		for range 2 {
			want = append(want, "packet_in c PUBLISH acme/t", "skipped c acme/t acme/t no_local",
				"delivered other acme/t acme/t", "routed c acme/t")
		}
		slices.Sort(want)
		require.Equal(t, want, steps(events))
		for _, e := range events {
			require.Nil(t, e.Payload)
			require.NotRegexp(t, "pw-7|private", e.Text)
		}
	})
}

func TestTraceAnAddress(t *testing.T) {
	everywhere(t, withRules(), func(t *testing.T, w *operated) {
		early := w.dial(1, "10.0.0.1", packets.V311)
		early.Connect(&packets.Connect{ClientID: "early"})
		early.Subscribe(0, "t")
		events := w.traced(shoal.TraceOptions{Address: netip.MustParsePrefix("10.0.0.0/24")}, func() {
			w.dial(2, "10.0.0.2", packets.V5).TryConnect(connectPacket("bad", user("stranger")))
			w.connect(1, "elsewhere").Publish(1, "t", "x")
		})
		require.Equal(t, []string{
			"closed bad", "delivered early t t", "packet_in bad CONNECT", "packet_out bad CONNACK",
			"packet_out early PUBLISH t",
		}, steps(events))
		i := slices.IndexFunc(events, func(e shoal.TraceEvent) bool { return e.Packet == "CONNACK" })
		require.Equal(t, packets.BadUserNameOrPassword, events[i].ReasonCode)
		require.Equal(t, "10.0.0.2:4711", events[i].Address)
	})
}

func TestTraceIsBounded(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, nil, func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(0)
		began := time.Now()
		trace, err := b.Trace(ctx, shoal.TraceOptions{Filter: "#", Duration: 15 * time.Second})
		require.NoError(t, err)
		_, err = trace.Next(ctx)
		require.ErrorIs(t, err, io.EOF)
		require.InDelta(t, 15, time.Since(began).Seconds(), 0.5)

		trace, err = b.Trace(ctx, shoal.TraceOptions{Filter: "#", MaxEvents: 3})
		require.NoError(t, err)
		w.publish(1, "t", "1", "2")
		w.publish(2, "t", "3", "4")
		require.Len(t, collect(t, trace.All(ctx)), 3)
		require.Less(t, time.Since(began), 17*time.Second)

		all, cancel := context.WithCancel(ctx)
		for i := range 8 {
			_, err = w.node(i%3).Trace(all, shoal.TraceOptions{ClientID: "c"})
			require.NoError(t, err)
		}
		_, err = b.Trace(ctx, shoal.TraceOptions{ClientID: "c"})
		require.Equal(t, packets.QuotaExceeded, shoal.ReasonCodeOf(err, 0))
		cancel()
		time.Sleep(time.Second)
		trace, err = b.Trace(context.Background(), shoal.TraceOptions{ClientID: "c"})
		require.NoError(t, err)
		if w.cluster != nil {
			w.cluster.Stop(0)
		} else {
			w.fail(0)
		}
		began = time.Now()
		collect(t, trace.All(ctx))
		require.Less(t, time.Since(began), 5*time.Second, "it ends with its broker")
	})
}

func TestTraceWhileANodeRestarts(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	inClusters(t, func(t *testing.T, w *operated) {
		require.Equal(t, []string{"gap", "routed after no_subscribers"},
			steps(w.traced(shoal.TraceOptions{Filter: "#"}, func() {
				w.fail(2)
				w.cluster.Restart(2)
				time.Sleep(2 * time.Second)
				w.publish(2, "after", "x")
			})))

		for range 8 { // the other nodes end the traces of a node that has failed
			_, err := w.node(2).Trace(t.Context(), shoal.TraceOptions{ClientID: "c"})
			require.NoError(t, err)
		}
		w.fail(2)
		time.Sleep(10 * time.Second)
		require.Empty(t, w.traced(shoal.TraceOptions{ClientID: "c"}, func() {}))
	})
}
