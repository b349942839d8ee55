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

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/broker/reroute"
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
		s.disconnectedAt = 7
		s.queue.paging = &paging{
			inDoubt: 9, groupInDoubt: 10, counted: 11, countedListed: 41, restored: 12, watched: 30,
			backlog: fsm.Backlog{
				LastPaged: 13, InDoubt: 14, GroupInDoubt: 15, Newer: 16, Older: 17, Since: -18,
			},
		}
		s.lastConn = &endedConn{
			monitor.ConnFacts{
				User: "user", Listener: "listener", Mount: "mount", Remote: remote, Started: 19,
				Counts:       monitor.Counts{MessagesReceived: 20, MessagesSent: 21, BytesReceived: 22, BytesSent: 23},
				EndedBecause: "why", KeepAlive: 24, Version: packets.V5, CleanStart: true,
			},
			&access.Principal{Name: "p"}, new("q"),
		}
		s.rightsStamp = 34
		s.began, s.queue.ensureSums().HasWill = monitor.BeganMoved, true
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
			_, err := s.subscribe(sub, decision{Restriction: access.Suspension})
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
		s.restrictions, s.extras, s.phase, s.sleepDue = restrictions, extras, PhaseOwned, true
		wanted, _ := s.queue.Idle()
		queue, _ := woken.queue.Idle()
		require.Equal(t, wanted, queue)

		// A new field belongs in the sample and in the record, or in this list and in isIdle.
		keepLive := []string{
			"online", "stalled", "system", "mu", "phase", "checkDue", "conn", "place", "will",
			"replays", "shares", "storing", "changes", "cleared", "hasTaken", "due",
		}
		was, is := reflect.ValueOf(s).Elem(), reflect.ValueOf(woken).Elem()
		for i := range was.NumField() {
			name := was.Type().Field(i).Name
			require.Equal(t, slices.Contains(keepLive, name), was.Field(i).IsZero(), name)
			if name != "queue" && name != "subs" {
				require.True(t, reflect.DeepEqual(exposed(was.Field(i)), exposed(is.Field(i))), name)
			}
		}
		require.Equal(t, s.queue.paging, woken.queue.paging)
		formattest.Full(t, s.queue.paging, "paging.evicting", "paging.read", "paging.wake", "paging.first",
			"paging.sweeps", "paging.unstored", "paging.wills")
		s.lastConn.principal = nil
		formattest.Full(t, s.lastConn, "endedConn.principal")
	}
}

func TestPlaceIsWholeInTheRecord(t *testing.T) {
	s := new(Session)
	place := &Place{
		s: s, fence: kv.Fence{Epoch: 2, Step: 3}, epoch: 4, servedEpoch: 5, lastTransferred: 6,
		failovers: reroute.HistoryOf(&fsm.Placement{FailoverIndex: 7, EarlierFailovers: []uint64{8, 9}}),
		unread:    &UnreadSession{nothingRerouted: true},
	}
	place.SetTerm(10)
	for field, value := range reflect.ValueOf(place).Elem().Fields() {
		require.False(t, value.IsZero(), field.Name)
	}
	var c codec.Coder
	place.code(&c)
	read := &Place{s: s}
	read.code(&codec.Coder{Reader: codec.NewReader(c.Buf)})
	require.Equal(t, place, read)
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
		var listed []monitor.Client
		b.sessions.Summaries("", func(c *monitor.Client, _ netip.Addr, ok bool) bool {
			listed = append(listed, *c)
			return ok
		})
		require.Equal(t, []monitor.Client{summary}, listed)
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
