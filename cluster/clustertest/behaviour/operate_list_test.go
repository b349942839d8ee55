package behaviour_test

import (
	"context"
	"fmt"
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

func TestClientsAreListedInOrder(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		// Some of these would be sorted differently by the levels of topics.
		want := []string{"a", "a\x01", "a b", "a-b", "a.", "a.b", "a/", "a/b", "a0", "ü", "<b>"}
		for i := range 70 {
			want = append(want, fmt.Sprint("many", i))
		}
		for i, id := range want {
			node := i % 3
			if i > 20 {
				node = 1 // more than its share of a page
			}
			w.connect(node, id, clean).Subscribe(0, "t/"+id, "t")
		}
		slices.Sort(want)
		require.Equal(t, want, w.ids(0, shoal.ClientQuery{}))
		for _, limit := range []int{1, 7, 60, 81, 1000} {
			asked := 0
			require.Equal(t, want, project(paged(t, limit, func(p shoal.Paging,
			) (shoal.Page[shoal.Client], error) {
				asked++ // a cursor works on any node
				return w.node(asked%3).ClientsPage(t.Context(), shoal.ClientQuery{}, p)
			}), func(c shoal.Client) string { return c.ClientID }), "pages of %d", limit)
		}
		var subs []string
		for _, id := range want {
			subs = append(subs, id+" t", id+" t/"+id)
		}
		require.Equal(t, subs, project(paged(t, 3, func(p shoal.Paging,
		) (shoal.Page[shoal.ClientSubscription], error) {
			return w.node(2).SubscriptionsPage(t.Context(), shoal.SubscriptionQuery{}, p)
		}), func(s shoal.ClientSubscription) string { return s.ClientID + " " + s.TopicFilter }))
		require.Equal(t, []string{"a/", "a/b"}, w.ids(2, shoal.ClientQuery{Prefix: "a/"}))
		require.Equal(t, []string{"a.", "a.b"}, w.ids(2, shoal.ClientQuery{Prefix: "a."}))
		for _, err := range w.node(0).Clients(t.Context(), shoal.ClientQuery{}) {
			require.NoError(t, err)
			break // the iterator must not continue
		}
	})
}

func TestSearch(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		w.dial(0, "10.1.0.7", packets.V5).Connect(connectPacket("Pump-1", user("anna")))
		w.dial(1, "2001:db8::1", packets.V311).Connect(&packets.Connect{ClientID: "pump-2"})
		gone := w.dial(2, "10.2.0.7", packets.V5)
		gone.Connect(connectPacket("valve", user("anna")))
		gone.Subscribe(1, "t")
		gone.Disconnect()
		w.publish(0, "t", "1", "2")
		for _, tc := range []struct {
			query shoal.ClientQuery
			want  []string
		}{
			{shoal.ClientQuery{Search: "PUMP"}, []string{"Pump-1", "pump-2"}},
			{shoal.ClientQuery{Search: "nn"}, []string{"Pump-1", "valve"}},
			{shoal.ClientQuery{Search: "10.2."}, []string{"valve"}},
			{shoal.ClientQuery{Prefix: "pump"}, []string{"pump-2"}},
			{shoal.ClientQuery{User: "ann"}, nil},
			{shoal.ClientQuery{User: "anna", State: shoal.ClientConnected}, []string{"Pump-1"}},
			{shoal.ClientQuery{State: shoal.ClientDisconnected}, []string{"valve"}},
			{shoal.ClientQuery{MinQueued: 2}, []string{"valve"}},
			{shoal.ClientQuery{Address: netip.MustParsePrefix("10.1.0.0/16")}, []string{"Pump-1"}},
			{shoal.ClientQuery{Address: netip.MustParsePrefix("::ffff:10.2.0.7/128")}, []string{"valve"}},
			{shoal.ClientQuery{Address: netip.MustParsePrefix("2001:db8::/32")}, []string{"pump-2"}},
		} {
			require.Equal(t, tc.want, w.ids(1, tc.query), "%+v", tc.query)
		}
		if w.cluster != nil {
			require.Equal(t, []string{"valve"}, w.ids(0, shoal.ClientQuery{Node: w.name(2)}))
		}
	})
}

func TestClientInDetail(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, withRules(shoal.WithLimits(shoal.Limits{QueuedMessages: 4, WhenFull: shoal.QueueDropNewest})), func(t *testing.T, w *operated) {
		ctx := t.Context()
		began := time.Now()
		c := w.connect(1, "c", user("anna"), will(30), func(p *packets.Connect) {
			p.KeepAlive = 65535
			p.Properties.ReceiveMaximum = packets.Some[uint16](1)
		})
		c.Manual = true
		c.SubscribeWith(&packets.Subscribe{
			Subscriptions: []packets.Subscription{
				{TopicFilter: "t/#", QoS: 1, NoLocal: true}, {TopicFilter: "secret/#"},
			},
			Properties: packets.Properties{SubscriptionIdentifiers: []uint32{9}},
		})
		c.Publish(1, "other", "x")
		w.publish(0, "t/first", "1")
		time.Sleep(time.Minute)
		w.publish(0, "t/later", "22", "333", "4444", "dropped")
		sent := c.ExpectPublish("t/first", "1")

		d := w.client(0, "c")
		require.WithinRange(t, d.ConnectedAt, began, began.Add(time.Second))
		require.Greater(t, d.BytesReceived, uint64(40))
		require.Greater(t, d.BytesSent, uint64(20))
		require.Greater(t, d.QueuedBytes, 10)
		require.Equal(t, shoal.Client{
			ClientID: "c", Node: w.name(1), State: shoal.ClientConnected, User: "anna",
			Address: "192.0.2.1:4711", Listener: d.Listener, Version: packets.V5, KeepAlive: 65535,
			ConnectedAt: d.ConnectedAt, BytesReceived: d.BytesReceived, BytesSent: d.BytesSent,
			MessagesReceived: 1, MessagesSent: 1, SessionExpiryInterval: 3600, Subscriptions: 1,
			Queued: 3, InFlight: 1, QueuedBytes: d.QueuedBytes, Dropped: 1,
		}, d.Client)
		require.Equal(t, 1, d.Connection.ReceiveMaximum)
		require.EqualValues(t, 3, d.Connection.PacketsReceived)
		require.EqualValues(t, 4, d.Connection.PacketsSent)
		require.Equal(t, []shoal.ClientSubscription{{
			ClientID: "c", Node: w.name(1), State: shoal.ClientConnected, TopicFilter: "t/#", QoS: 1,
			NoLocal: true, Identifier: 9,
		}}, d.Subscribed)
		require.Len(t, d.Refused, 1)
		require.Contains(t, d.Refused[0].Reason, "rule 7")
		require.Len(t, d.Drops, 1)
		require.Equal(t, shoal.DropCount{
			Reason: shoal.DropQueueFull, Count: 1, LastTopic: "t/later", LastAt: d.Drops[0].LastAt,
		}, d.Drops[0])
		require.Equal(t, 4, d.QueueLimit)
		require.InDelta(t, 60, d.OldestAge.Seconds(), 6)
		require.Equal(t, &shoal.MessageInfo{
			TopicName: "wills", QoS: 1, Publisher: "c", User: "anna", Size: 4,
		}, d.Will)
		require.Equal(t, 30*time.Second, d.WillDelay)
		d, err := w.node(2).Client(ctx, "c", shoal.ClientOptions{Payloads: true})
		require.NoError(t, err)
		require.Equal(t, "gone", string(d.Will.Payload))

		queue := paged(t, 3, func(p shoal.Paging) (shoal.Page[shoal.QueuedMessage], error) {
			return w.node(2).QueuedMessagesPage(ctx, shoal.QueueQuery{ClientID: "c"}, p)
		})
		require.Equal(t, []int{1, 2, 3, 4}, project(queue, func(m shoal.QueuedMessage) int {
			require.Nil(t, m.Payload)
			require.False(t, m.AgeIsMinimum)
			require.Equal(t, m.Size == 1, m.InFlight)
			require.Equal(t, m.Size == 1, m.Age > 59*time.Second)
			return m.Size
		}))
		require.Equal(t, sent.PacketID, queue[0].PacketID)
		queue = collect(t, w.node(0).QueuedMessages(ctx, shoal.QueueQuery{ClientID: "c", Payloads: true}))
		require.Equal(t, "4444", string(queue[3].Payload))

		c.Close()
		time.Sleep(time.Second)
		d = w.client(2, "c")
		require.Equal(t, shoal.ClientDisconnected, d.State)
		require.Nil(t, d.Connection)
		require.Equal(t, "192.0.2.1:4711", d.Address)
		require.Contains(t, d.DisconnectReason, "without DISCONNECT")
		require.WithinDuration(t, d.DisconnectedAt.Add(time.Hour), d.ExpiresAt, time.Second)
		require.NotNil(t, d.Will, "it is delayed")
		time.Sleep(time.Minute)
		require.Nil(t, w.client(2, "c").Will)

		w.fail(1)
		d = w.client(0, "c")
		require.Equal(t, "anna", d.User)
		require.Equal(t, 4, d.Queued+d.InFlight)
		queue = collect(t, w.node(2).QueuedMessages(ctx, shoal.QueueQuery{ClientID: "c"}))
		require.Len(t, queue, 4)
		require.False(t, queue[0].AgeIsMinimum)
		require.Greater(t, queue[0].Age, 2*time.Minute)
		require.Equal(t, []string{"c"}, w.ids(2, shoal.ClientQuery{}))
	})
}

func TestSubscriptionsAndGroups(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(0)
		w.absent(0, "x", "a/#", "$share/g/a/b")
		w.absent(1, "y", "a/+/c", "#", "$share/g/a/b")
		z := w.connect(2, "z")
		z.Subscribe(1, "a/#", "$share/h/q", "left")
		z.Unsubscribe("left")
		own, err := w.node(1).Subscribe(ctx, []string{"#"}, shoal.SubscribeOptions{})
		require.NoError(t, err)
		w.publish(2, "a/b", "1", "2", "3")
		for q, want := range map[shoal.SubscriptionQuery]string{
			{Filter: "a/#"}:                 "x $share/g/a/b, x a/#, y $share/g/a/b, y a/+/c, z a/#",
			{Filter: "$share/g/#"}:          "x $share/g/a/b, y $share/g/a/b",
			{Topic: "a/1/c"}:                "x a/#, y #, y a/+/c, z a/#",
			{ClientID: "z"}:                 "z $share/h/q, z a/#",
			{ClientID: "y", Topic: "other"}: "y #",
			{ClientID: "nobody"}:            "",
		} {
			require.Equal(t, want, strings.Join(project(collect(t, b.Subscriptions(ctx, q)),
				func(s shoal.ClientSubscription) string { return s.ClientID + " " + s.TopicFilter }), ", "))
		}
		counts := func(q shoal.FilterQuery) string {
			return strings.Join(project(paged(t, 2, func(p shoal.Paging,
			) (shoal.Page[shoal.FilterCount], error) {
				return b.FiltersPage(ctx, q, p)
			}), func(f shoal.FilterCount) string {
				return fmt.Sprint(f.TopicFilter, " ", f.Subscriptions)
			}), ", ")
		}
		require.Equal(t, "# 2, $share/g/a/b 2, $share/h/q 1, a/# 2, a/+/c 1", counts(shoal.FilterQuery{}))
		require.NoError(t, own.Close())
		require.Equal(t, "# 1, a/# 2", counts(shoal.FilterQuery{Search: "#"}))
		require.Equal(t, "a/+/c 1", counts(shoal.FilterQuery{Prefix: "a/+"}))

		groups := collect(t, b.SharedGroups(ctx, shoal.FilterQuery{}))
		require.Len(t, groups, 2)
		g := groups[0]
		require.Equal(t, shoal.SharedGroup{
			Name: "$share/g/a/b", ShareName: "g", TopicFilter: "a/b", MemberCount: 2, Backlog: 3,
			BacklogBytes: g.BacklogBytes, Members: g.Members,
		}, g)
		require.Positive(t, g.BacklogBytes)
		require.Equal(t, 3, g.Members[0].Backlog+g.Members[1].Backlog)
		require.Equal(t, []shoal.GroupMember{
			{ClientID: "z", Node: w.name(2), State: shoal.ClientConnected, QoS: 1},
		}, groups[1].Members)
	})
}

func TestRetainedAndBans(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(1)
		all := []string{"/x", "$own/x", "a", "a/", "a/b", "a/b/c", "a/b/d/e", "a/c", "a!", "b/c"}
		w.retain(0, all...)
		time.Sleep(time.Minute)
		list := func(filter string) []string {
			return project(paged(t, 2, func(p shoal.Paging) (shoal.Page[shoal.MessageInfo], error) {
				return b.RetainedMessagesPage(ctx, shoal.RetainedQuery{Filter: filter}, p)
			}), func(m shoal.MessageInfo) string {
				require.Nil(t, m.Payload)
				require.InDelta(t, 60, m.Age.Seconds(), 1)
				require.False(t, m.AgeIsMinimum)
				return m.TopicName
			})
		}
		require.Equal(t, all, list(""))
		require.Equal(t, []string{"a", "a/", "a/b", "a/b/c", "a/b/d/e", "a/c"}, list("a/#"))
		require.Equal(t, []string{"a/c", "b/c"}, list("+/c"))
		one := collect(t, b.RetainedMessages(ctx, shoal.RetainedQuery{Filter: "a/b", Payloads: true}))
		require.Len(t, one, 1)
		require.Equal(t, "kept", string(one[0].Payload))

		levels := func(prefix string) []string {
			return project(paged(t, 1, func(p shoal.Paging) (shoal.Page[shoal.RetainedLevel], error) {
				return b.RetainedLevelsPage(ctx, prefix, p)
			}), func(l shoal.RetainedLevel) string {
				require.Equal(t, prefix+l.Name, l.Topic)
				require.EqualValues(t, 4*l.Messages, l.Bytes)
				return fmt.Sprint(l.Name, ":", l.Retained, l.Children, l.Messages)
			})
		}
		require.Equal(t, []string{
			":false 1 1", "$own:false 1 1", "a:true 3 6", "a!:true 0 1", "b:false 1 1",
		}, levels(""))
		require.Equal(t, []string{":true 0 1", "b:true 2 3", "c:true 0 1"}, levels("a/"))
		require.Equal(t, []string{"x:true 0 1"}, levels("/"))
		require.Empty(t, levels("none/"))

		for _, ban := range []shoal.Ban{
			{ClientID: "b"},
			{ClientID: "b\xff"},
			{ClientID: "a", Reason: "Spam"},
			{Principal: "spammer"},
			{Address: netip.MustParsePrefix("10.0.0.0/8")},
			{Address: netip.MustParsePrefix("::/64")},
			{Address: netip.MustParsePrefix("10.0.0.0/24")},
		} {
			require.NoError(t, w.node(0).Ban(ctx, ban))
		}
		bans := func(search string) []shoal.Ban {
			return paged(t, 1, func(p shoal.Paging) (shoal.Page[shoal.Ban], error) {
				return b.BansPage(ctx, search, p)
			})
		}
		require.Equal(t, b.Bans(), bans(""))
		require.Len(t, bans("spam"), 2)
	})
}

func TestBadArguments(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(0)
		w.connect(1, "c")
		w.retain(0, "a", "b")
		second := func(_ any, err error) error { return err }
		clients := func(q shoal.ClientQuery, p shoal.Paging) error { return second(b.ClientsPage(ctx, q, p)) }
		other, err := b.RetainedMessagesPage(ctx, shoal.RetainedQuery{}, shoal.Paging{Limit: 1})
		require.NoError(t, err)
		for i, err := range []error{
			clients(shoal.ClientQuery{}, shoal.Paging{Limit: -1}),
			clients(shoal.ClientQuery{}, shoal.Paging{Cursor: "nonsense"}),
			clients(shoal.ClientQuery{}, shoal.Paging{Cursor: other.Next}),
			clients(shoal.ClientQuery{State: "online"}, shoal.Paging{}),
			clients(shoal.ClientQuery{Prefix: "\xff"}, shoal.Paging{}),
			second(b.Client(ctx, "", shoal.ClientOptions{})),
			second(b.SubscriptionsPage(ctx, shoal.SubscriptionQuery{Filter: "a#"}, shoal.Paging{})),
			second(b.SubscriptionsPage(ctx, shoal.SubscriptionQuery{Topic: "a/+"}, shoal.Paging{})),
			second(b.RetainedLevelsPage(ctx, "a", shoal.Paging{})),
			second(b.DeleteRetained(ctx, "")),
			second(b.DeleteRetained(ctx, "$share/g/#")),
			b.Disconnect(ctx, "c", shoal.DisconnectOptions{ReasonCode: packets.Banned}),
			b.Disconnect(ctx, "c", shoal.DisconnectOptions{ServerReference: "other:1883"}),
			b.SubscribeClient(ctx, "c", packets.Subscription{TopicFilter: "a", QoS: 3}),
			b.SubscribeClient(ctx, "c", packets.Subscription{TopicFilter: "$share/g/a", NoLocal: true}),
			second(b.UnsubscribeClient(ctx, "c", "#/a")),
			second(b.Explain(ctx, shoal.ExplainRequest{ClientID: "c", Topic: "a/#"})),
			second(b.Explain(ctx, shoal.ExplainRequest{Topic: "a"})),
			second(b.Trace(ctx, shoal.TraceOptions{})),
			second(b.Trace(ctx, shoal.TraceOptions{ClientID: "c", Duration: 2 * time.Hour})),
			b.DrainNode(ctx, w.name(0), shoal.DrainOptions{Rate: -1}),
		} {
			require.ErrorIs(t, err, shoal.ErrInvalidArgument, "call %d", i)
		}
		for i, err := range []error{
			second(b.Client(ctx, "nobody", shoal.ClientOptions{})),
			second(b.QueuedMessagesPage(ctx, shoal.QueueQuery{ClientID: "nobody"}, shoal.Paging{})),
			b.Disconnect(ctx, "nobody", shoal.DisconnectOptions{}),
			b.DeleteSession(ctx, "nobody"),
			second(b.ClearQueue(ctx, "nobody")),
			b.SubscribeClient(ctx, "nobody", packets.Subscription{TopicFilter: "a"}),
		} {
			require.ErrorIs(t, err, shoal.ErrNoSession, "call %d", i)
		}
		require.ErrorIs(t, clients(shoal.ClientQuery{Node: "c9"}, shoal.Paging{}), shoal.ErrUnknownNode)
		require.ErrorIs(t, b.DrainNode(ctx, "c9", shoal.DrainOptions{}), shoal.ErrUnknownNode)
		require.ErrorIs(t, b.RemoveNode(ctx, "c9"), shoal.ErrUnknownNode)
		require.ErrorIs(t, b.RemoveNode(ctx, w.name(1)), shoal.ErrNodeRunning)
		ended, cancel := context.WithCancel(ctx)
		cancel()
		require.ErrorIs(t, b.DeleteSession(ended, "c"), context.Canceled)
		require.Equal(t, []string{"c"}, w.ids(0, shoal.ClientQuery{State: shoal.ClientConnected}))
		idle, err := shoal.New(shoal.WithAnonymous())
		require.NoError(t, err)
		require.ErrorIs(t, second(idle.ClusterStatus(ctx)), shoal.ErrNotStarted)
	})
}
