package behaviour_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// A copy of the list for one device would exceed the limit.
func TestLookingAtADeviceLeavesItsBroadcastsInTheList(t *testing.T) {
	longtest.SingleIfQuick(t)
	limit := shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: 15_000})
	withLists(t, withRules(limit), func(t *testing.T, w *operated) {
		w.leaveDevices()
		all := mqtt.Numbered(80)
		w.publish(0, "all", all...)
		time.Sleep(time.Minute)

		d := w.client(0, "d1")
		require.Equal(t, len(all), d.Queued)
		require.GreaterOrEqual(t, d.OldestAge, time.Minute)
		query := shoal.QueueQuery{ClientID: "d1", Payloads: true}
		require.Equal(t, all, project(collect(t, w.node(0).QueuedMessages(t.Context(), query)),
			func(m shoal.QueuedMessage) string { return string(m.Payload) }))
		_, err := w.node(0).Explain(t.Context(), to("d1", "all"))
		require.NoError(t, err)

		time.Sleep(time.Minute)
		require.Equal(t, len(all), w.queuedOn(1))
		require.Empty(t, w.node(1).Metrics().Dropped)
	})
}

func TestBroadcastOfASessionThatEndsIsReportedAsDropped(t *testing.T) {
	longtest.SingleIfQuick(t)
	withLists(t, withRules(), func(t *testing.T, w *operated) {
		dropped := func() uint64 { return w.node(1).Metrics().Dropped[shoal.DropSessionEnded] }
		w.leaveDevices(func(p *packets.Connect) { p.Properties.SessionExpiryInterval = packets.Some(uint32(60)) })
		w.publish(0, "all", "1", "2")
		w.connect(1, "d0", clean).Disconnect()
		w.connect(2, "d1", clean).Disconnect()
		require.NoError(t, w.node(0).DeleteSession(t.Context(), "d2"))
		time.Sleep(time.Second)
		require.EqualValues(t, 3*2, dropped())
		time.Sleep(2 * time.Minute)
		require.EqualValues(t, fanout.ManyRecipients*2, dropped())
	})
}

func TestExpiredBroadcastIsReportedOnceForEachDevice(t *testing.T) {
	longtest.SingleIfQuick(t)
	withLists(t, withRules(), func(t *testing.T, w *operated) {
		for i := range fanout.ManyRecipients {
			w.absent(1, fmt.Sprint("d", i), "all", "+")
		}
		time.Sleep(3 * time.Second)
		m := shoal.Message{TopicName: "all", QoS: 1}
		m.Properties.MessageExpiryInterval = packets.Some(uint32(5))
		require.NoError(t, w.node(0).Publish(t.Context(), m))
		time.Sleep(time.Minute)
		require.EqualValues(t, fanout.ManyRecipients, w.node(1).Metrics().Dropped[shoal.DropExpired])
	})
}
