package engine

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/spool"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/packets"
)

func TestSessionWakesAsItFellAsleep(t *testing.T) {
	for _, remote := range []net.Addr{
		&net.TCPAddr{IP: net.ParseIP("fe80::1"), Port: 1, Zone: "eth0"}, &net.UnixAddr{Name: "socket"},
	} {
		s := New(Config{}).newSession("device")
		s.expiry = 60
		*s.awakeState = awakeState{
			queue: s.queue, resumed: true, fence: kv.Fence{Epoch: 2, Step: 3}, epoch: 4, servedEpoch: 5,
			disconnectedAt: time.Unix(6, 7), lastTransferred: 8,
			paging: &paging{inDoubt: 9, groupInDoubt: 10, counted: 11, restored: 12, backlog: fsm.Backlog{
				LastPaged: 13, InDoubt: 14, GroupInDoubt: 15, Newer: 16, Older: 17, Since: -18,
			}},
			lastConn: &connFacts{
				"user", "listener", "mount", remote, 19, 20, 21, 22, 23, "why", nil, 24,
				packets.V5, true,
			},
		}
		s.creator.set(fsm.Creator{Known: true, Name: "n", Tenant: "t", Queue: fsm.QueueLimits{Bytes: 25}})
		s.queue.ResumeIdle(&core.Idle{
			Last: 40, Stored: 39, Held: true, HasNewQoS2: true, Conn: &core.Conn{MaximumPacketSize: 26},
			Paged: core.Paged{From: 27, Through: 38, Size: core.Size{Len: 3, Bytes: 400}, FirstExpiry: 28, ArrivedAt: 29},
		})
		// A new field belongs in the sample and in the record, or in this list and in isIdle.
		formattest.Full(t, s.awakeState, "awakeState.shares", "awakeState.storing",
			"awakeState.changes", "awakeState.move", "awakeState.cleared", "awakeState.oldConn",
			"paging.evicting", "paging.read", "paging.wake", "paging.first", "paging.sweeps",
			"paging.unstored", "paging.copies", "paging.wills",
			"awakeState.sums", "connFacts.principal") // the record keeps these two pointers
		s.sums = &summary{uncounted: new(spool.Uncounted)}
		s.lastConn.principal = &Principal{Name: "p"}
		before := *s.awakeState

		s.Visit(s.sleep)
		require.Nil(t, s.awakeState)
		s.Visit(func() {})
		require.Equal(t, before, *s.awakeState)
	}
}

func TestListsAndMetricsWakeNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := quietBroker(t, Limits{})
		connect := &packets.Connect{ClientID: "device"}
		connect.Properties.SessionExpiryInterval = packets.Some(uint32(600))
		c := clientOf(t, b, connect)
		c.Subscribe(1, "t")
		c.Disconnect()
		synctest.Wait()
		s := b.sessions.Get("device")
		awake := s.Detail(false)
		isAsleep := func() bool {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.awakeState == nil
		}
		require.False(t, isAsleep())
		time.Sleep(3 * sleepDelay)
		require.True(t, isAsleep())

		require.Equal(t, awake, s.Detail(false))
		summary, _, _ := s.Summary()
		require.Equal(t, awake.Client, summary)
		require.Len(t, s.Subscriptions(func(_, _ string) bool { return true }), 1)
		copied, _ := s.Copy()
		require.Len(t, copied.Subscriptions, 1)
		require.Equal(t, []string{"device"}, b.ClientIDs(true))
		require.Equal(t, 1, b.Metrics().SessionsOffline)
		require.Zero(t, (*sysSource)(b).Totals().Queued)
		require.Empty(t, (&shedder{b: b}).measure().holders)
		require.NoError(t, b.Publish(t.Context(), Message{TopicName: "t"}))
		require.True(t, isAsleep())

		require.NoError(t, b.Publish(t.Context(), Message{TopicName: "t", QoS: 1}))
		require.False(t, isAsleep())
	})
}
