package engine

import (
	"net"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/broker/rights"
	"github.com/shoalmq/shoal/internal/broker/view"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/packets"
)

func TestSessionWakesAsItFellAsleep(t *testing.T) {
	for _, remote := range []net.Addr{
		&net.TCPAddr{IP: net.ParseIP("fe80::1"), Port: 1, Zone: "eth0"}, &net.UnixAddr{Name: "socket"},
	} {
		b := New(Config{})
		s := b.newSession("device")
		s.expiry, s.expiresAt, s.resumed = 60, 1, true
		s.fence, s.epoch, s.servedEpoch = kv.Fence{Epoch: 2, Step: 3}, 4, 5
		s.disconnectedAt, s.lastTransferred = 7, 8
		s.paging = &paging{
			inDoubt: 9, groupInDoubt: 10, counted: 11, countedListed: 41, restored: 12, watched: 30,
			backlog: fsm.Backlog{
				LastPaged: 13, InDoubt: 14, GroupInDoubt: 15, Newer: 16, Older: 17, Since: -18,
			},
		}
		s.lastConn = &endedConn{
			view.ConnFacts{
				User: "user", Listener: "listener", Mount: "mount", Remote: remote, Started: 19,
				Counts:       view.Counts{MessagesReceived: 20, MessagesSent: 21, BytesReceived: 22, BytesSent: 23},
				EndedBecause: "why", KeepAlive: 24, Version: packets.V5, CleanStart: true,
			},
			&access.Principal{Name: "p"}, new("q"),
		}
		s.failovers = reroute.HistoryOf(&fsm.Placement{FailoverIndex: 31, EarlierFailovers: []uint64{32, 33}})
		s.rightsStamp = 34
		s.began, s.ensureSums().HasWill = view.BeganMoved, true
		s.term.Store(35)
		s.setCreator(fsm.Creator{Known: true, Name: "n", Tenant: "t", Queue: fsm.QueueLimits{Bytes: 2500}})
		s.queue.ResumeIdle(&core.Idle{
			Last: 40, Stored: 39, Held: true, HasNewQoS2: true, HasLoss: true,
			Paged: core.Paged{From: 27, Through: 38, Size: core.Size{Len: 3, Bytes: 400}, FirstExpiry: 28, ArrivedAt: 29},
		})
		s.queue.ResumeConn(&core.Conn{MaximumPacketSize: 26})
		s.ensureHistory()
		s.ensureExtras().firstUnchecked = 36
		s.countInQuota()
		b.sessions.put(s)
		b.broadcasts.last.Store(37)
		for _, filter := range []string{"a/#", "b"} {
			sub := newSubscription(filter, 1, []uint32{7})
			sub.s = s
			_, err := s.subscribe(sub, decision{Restriction: rights.Suspension})
			require.NoError(t, err)
		}
		s.durable = true
		b.journal = b.newLocalJournal(kv.NewWriter(nil, b.log))
		subs, restrictions, extras := s.EncodedSubscriptions(), s.restrictions, s.extras

		require.True(t, s.sleep())
		require.Nil(t, b.sessions.liveSession("device"))
		woken := b.sessions.Wake("device")
		require.NotSame(t, s, woken)
		require.Equal(t, subs, woken.EncodedSubscriptions())
		s.restrictions, s.extras, s.phase, s.sleepDue = restrictions, extras, phase.Owned, true
		wanted, _ := s.queue.Idle()
		queue, _ := woken.queue.Idle()
		require.Equal(t, wanted, queue)

		// A new field belongs in the sample and in the record, or in this list and in isIdle.
		keepLive := []string{
			"online", "stalled", "own", "mu", "phase", "checkDue", "conn", "unread", "will",
			"replays", "shares", "storing", "changes", "cleared", "oldConn", "hasTaken",
		}
		was, is := reflect.ValueOf(s).Elem(), reflect.ValueOf(woken).Elem()
		for i := range was.NumField() {
			name := was.Type().Field(i).Name
			require.Equal(t, slices.Contains(keepLive, name), was.Field(i).IsZero(), name)
			if name != "queue" && name != "subs" {
				require.True(t, reflect.DeepEqual(exposed(was.Field(i)), exposed(is.Field(i))), name)
			}
		}
		formattest.Full(t, s.paging, "paging.evicting", "paging.read", "paging.wake", "paging.first",
			"paging.sweeps", "paging.unstored", "paging.copies", "paging.wills")
		s.lastConn.principal = nil
		formattest.Full(t, s.lastConn, "endedConn.principal")
	}
}

// exposed returns the value of a field that is not exported.
func exposed(field reflect.Value) any {
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem().Interface()
}

func TestListsAndMetricsWakeNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := quietBroker(t, limits.Limits{})
		connect := &packets.Connect{ClientID: "device"}
		connect.Properties.SessionExpiryInterval = packets.Some(uint32(600))
		c := clientOf(t, b, connect)
		c.Subscribe(1, "t")
		c.Disconnect()
		synctest.Wait()
		awake := b.sessions.liveSession("device").Snapshot(false).ClientDetail
		isAsleep := func() bool { return b.sessions.liveSession("device") == nil }
		require.False(t, isAsleep())
		time.Sleep(3 * sleepDelay)
		require.True(t, isAsleep())

		s := b.sessions.Peek("device")
		require.Equal(t, awake, s.Snapshot(false).ClientDetail)
		summary, _, _ := s.Summary()
		require.Equal(t, awake.Client, summary)
		var listed []view.Client
		b.sessions.Summaries("", func(c *view.Client, _ netip.Addr, ok bool) bool {
			listed = append(listed, *c)
			return ok
		})
		require.Equal(t, []view.Client{summary}, listed)
		require.Len(t, s.Subscriptions(func(_, _ string) bool { return true }), 1)
		copied, _ := s.copy()
		require.Len(t, copied.Subscriptions, 1)
		require.Equal(t, []string{"device"}, b.ClientIDs(true))
		require.Equal(t, 1, b.Metrics().SessionsOffline)
		require.Zero(t, (*sysSource)(b).Totals().Queued)
		require.Empty(t, b.sessions.allLive(), "so none is measured for memory")
		require.NoError(t, b.Publish(t.Context(), Message{TopicName: "t"}))
		require.True(t, isAsleep())

		require.NoError(t, b.Publish(t.Context(), Message{TopicName: "t", QoS: 1}))
		require.False(t, isAsleep())
	})
}
