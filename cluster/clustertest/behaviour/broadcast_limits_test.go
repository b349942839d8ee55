package behaviour_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// The 40 messages of leaveNearTheLimit take three quarters of this limit.
var sharedLimit = shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: 60_000})

func kilobytes(n int) []string {
	return project(mqtt.Numbered(n), func(n string) string { return n + strings.Repeat(" ", 1000) })
}

func (w *operated) leaveNearTheLimit() (payloads []string) {
	w.leaveDevices()
	payloads = kilobytes(40)
	w.publish(0, "all", payloads...)
	return payloads
}

func (w *operated) requireNoDropAtALimit() {
	w.t.Helper()
	time.Sleep(5 * time.Second)
	for _, b := range w.brokers() {
		require.Zero(w.t, b.Metrics().Dropped[shoal.DropBrokerFull])
	}
}

func TestBroadcastCountsOnceInSharedLimitsHoweverManySessionsHaveTakenIt(t *testing.T) {
	longtest.SingleIfQuick(t)
	withLists(t, withRules(sharedLimit), func(t *testing.T, w *operated) {
		w.absent(1, "spare", "all") // d0 will not sleep again
		all := w.leaveNearTheLimit()
		w.connect(1, "d0").Close() // it acknowledges nothing
		sent := shoal.Message{TopicName: "d1", QoS: 1, Payload: []byte("sent")}
		require.NoError(t, w.node(0).Send(t.Context(), "d1", sent))
		for i := 2; i < fanout.ManyRecipients; i++ {
			w.publish(0, fmt.Sprint("d", i), "own")
		}
		w.requireNoDropAtALimit()
		w.crashAll()
		w.publish(0, "all", "last")
		w.requireNoDropAtALimit()
		w.gets("d0", append(all, "last"))
		w.gets("d1", append(all, "sent", "last"))
		w.gets("d2", append(all, "own", "last"))
	})
}

func TestRestoredBroadcastCountsOnceInSharedLimits(t *testing.T) {
	longtest.SingleIfQuick(t)
	withLists(t, withRules(sharedLimit), func(t *testing.T, w *operated) {
		all := w.leaveNearTheLimit()
		var file bytes.Buffer
		_, err := w.node(0).Backup(t.Context(), &file, shoal.BackupOptions{})
		require.NoError(t, err)
		restored := singleWith(t, withRules(sharedLimit)())
		_, err = restored.single.Restore(t.Context(), &file, shoal.BackupOptions{})
		require.NoError(t, err)
		restored.publish(0, "d1", "own")
		restored.requireNoDropAtALimit()
		restored.crashAll()
		restored.publish(0, "all", "last")
		restored.requireNoDropAtALimit()
		restored.gets("d1", append(all, "own", "last"))
	})
}

func TestTakenBroadcastsPayAtASharedLimit(t *testing.T) {
	longtest.SingleIfQuick(t)
	withLists(t, withRules(sharedLimit), func(t *testing.T, w *operated) {
		w.absent(1, "other", "other")
		w.leaveNearTheLimit()
		for i := range fanout.ManyRecipients {
			w.publish(0, fmt.Sprint("d", i), "own")
		}
		time.Sleep(time.Minute) // the list is empty then
		other := kilobytes(15)
		for _, payload := range other {
			w.publish(0, "other", payload)
			time.Sleep(time.Second)
		}
		queued := w.client(0, "other").QueuedBytes + w.client(0, "d5").QueuedBytes
		require.Less(t, queued, 60_000)
		require.Greater(t, queued, 45_000)
		w.gets("other", other)

		w.publish(0, "all", kilobytes(40)...)
		w.publish(0, "d5", "own")
		time.Sleep(time.Second)
		w.publish(0, "d5", "own")
		require.Less(t, w.client(0, "d5").QueuedBytes, 60_000)
	})
}

// slowly takes some time for each decision, so that a check of all devices outlasts a publish.
type slowly struct{ switchable }

func (r *slowly) Authorize(ctx context.Context, a *shoal.AccessRequest) error {
	if a.Action == shoal.ActionSubscribe {
		time.Sleep(100 * time.Millisecond)
	}
	return r.switchable.Authorize(ctx, a)
}

func TestBroadcastBetweenTwoQuickChangesOfRightsIsDenied(t *testing.T) {
	longtest.SingleIfQuick(t)
	rights := new(slowly)
	options := func() []shoal.Option { return []shoal.Option{shoal.WithAuthenticator(rights)} }
	withLists(t, options, func(t *testing.T, w *operated) {
		deny := func(denies bool) {
			rights.denies.Store(denies)
			for _, b := range w.brokers() {
				b.InvalidateAuthorization()
			}
		}
		w.leaveDevices(user("device"))
		w.publish(0, "all", "before")
		deny(true)
		w.publish(0, "all", "denied")
		deny(false)
		w.publish(0, "all", "after")
		for i := range fanout.ManyRecipients {
			w.gets(fmt.Sprint("d", i), strings.Fields("before after"), user("device"))
		}
	})
}
