//go:build integration

package growthtest

import (
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/packets"
)

// In these rows, many things meet in one message, one packet or one session. Each row runs on one
// broker and on three nodes, in the process of the test. So the cost includes the clients.

func crowdRows() (rows []row) {
	for _, c := range []struct {
		name string
		size int
		work func(api, int)
	}{
		{"groups-of-a-message", 300, groupsOfAMessage(1, false)},
		{"groups-of-a-message-qos2", 100, groupsOfAMessage(2, true)},
		{"subscriptions-of-a-message", 500, api.subscriptionsOfAMessage},
		{"filters-of-a-packet", 1000, api.filtersOfAPacket},
		{"unsubscribe-with-a-queue", 500, api.unsubscribeWithAQueue},
		{"leave-groups-with-a-queue", 200, api.leaveGroupsWithAQueue},
		{"reversed-acks", 3000, api.reversedAcks},
		{"open-qos2", 3000, api.openQoS2},
		{"expiries", 3000, api.expiries},
		{"aliases", 3000, api.aliases},
		{"resume", 2000, api.resume},
		{"retained-per-filter", 500, api.retainedPerFilter},
		{"live-retained", 500, api.liveRetained},
		{"wills-at-once", 200, api.willsAtOnce},
		{"absent-members", 100, api.absentMembers},
		{"absent-members-qos0", 100, api.absentMembersQoS0},
		{"absent-own", 200, api.absentOwn},
		{"open-requests", 200, api.openRequests},
	} {
		rows = append(rows,
			row{"broker-" + c.name, c.size, func(r *run, n int) { c.work(r.start(), n) }, nil},
			row{"cluster-" + c.name, c.size, func(r *run, n int) { c.work(r.startCluster(), n) }, nil})
	}
	return rows
}

// startCluster starts three nodes. Clients connect to them in turn.
func (r *run) startCluster() api {
	c := clustertest.New(r, 3, clustertest.WithLogger(slog.New(slog.DiscardHandler)))
	next := 0
	r.dialNode = func() net.Conn {
		next++
		return c.Dial(r, next%3)
	}
	return api{r, c.Node(0).Broker(), r.Context()}
}

func (c *client) subscribeAtOnce(filters []string, qos packets.QoS) {
	p := &packets.Subscribe{PacketID: 1}
	for _, filter := range filters {
		p.Subscriptions = append(p.Subscriptions, packets.Subscription{TopicFilter: filter, QoS: qos})
	}
	c.send(p)
	c.expect(packets.TypeSubAck, 1)
}

func numbered(n int, format string) []string { return strings.Fields(lines(n, format)) }

func groupsOfAMessage(qos packets.QoS, isPersistent bool) func(api, int) {
	return func(a api, n int) {
		connect := func(id string) *client {
			if isPersistent {
				return a.connectWith(persistent(id))
			}
			return a.connect(id)
		}
		var members []*client
		for from := 0; from < n; from += 50 {
			m := connect(fmt.Sprint("member", from))
			m.subscribeAtOnce(numbered(n, "$share/g%d/site/#")[from:min(n, from+50)], 1)
			members = append(members, m)
		}
		c := connect("gateway")
		a.measure(func() {
			for i := range 20 {
				p := c.message(i, "site/1")
				p.QoS = qos
				c.send(p)
				c.expect([]packets.Type{1: packets.TypePubAck, 2: packets.TypePubComp}[qos], 1)
				for j, m := range members {
					m.expect(packets.TypePublish, min(50, n-50*j))
				}
			}
		})
	}
}

func (a api) subscriptionsOfAMessage(n int) {
	subs := make([]*shoal.Subscription, n)
	for i := range subs {
		var err error
		subs[i], err = a.b.Subscribe(a.ctx, []string{"site/#", "site/+/value"}, shoal.SubscribeOptions{})
		require.NoError(a, err)
	}
	a.each(200, func(i int) error {
		err := a.b.Publish(a.ctx, valueOf(i))
		for _, sub := range subs {
			if err == nil {
				_, err = sub.Next(a.ctx)
			}
		}
		return err
	})
}

func (a api) filtersOfAPacket(n int) {
	c := a.connectWith(persistent("backend"))
	filters := numbered(n, "site/+/%d/#")
	a.measure(func() {
		c.subscribeAtOnce(filters, 1)
		c.subscribeAtOnce(filters, 0)
		c.send(&packets.Unsubscribe{PacketID: 1, TopicFilters: filters})
		c.expect(packets.TypeUnsubAck, 1)
	})
}

func (a api) unsubscribeAll(n int, format string) {
	c := a.connectWith(persistent("backend"))
	filters := numbered(n, format)
	c.subscribeAtOnce(filters, 1)
	a.connect("gateway").publish(10*n, values, n)
	a.measure(func() {
		for i := range n {
			c.send(&packets.Unsubscribe{PacketID: idOf(i), TopicFilters: filters[i : i+1]})
		}
		c.flush()
		for n > 0 {
			if c.next().Type() == packets.TypeUnsubAck {
				n--
			}
		}
	})
}

func (a api) unsubscribeWithAQueue(n int) { a.unsubscribeAll(n, values) }
func (a api) leaveGroupsWithAQueue(n int) { a.unsubscribeAll(n, "$share/workers/"+values) }

// reversedAcks leaves a message unanswered in each round. The rounds start when such a message has
// outlasted all packet identifiers, because otherwise only the large run would get so far.
func (a api) reversedAcks(n int) {
	c, gateway := a.connectWith(persistent("backend"), "site/#"), a.connect("gateway")
	gateway.publish(1, values, 1)
	c.next()
	gateway.publish(1<<16, values, 500, c)
	a.repeat(func() {
		gateway.publish(n, values, 500)
		a.acknowledgeInReverse(c, n)
	})
}

// acknowledgeInReverse lets a client acknowledge each twenty of n messages in reverse order.
func (a api) acknowledgeInReverse(c *client, n int) {
	a.measure(func() {
		for left := n; left > 0; {
			ids := make([]uint16, 0, 20)
			for range min(left, 20) {
				ids = append(ids, c.next().(*packets.Publish).PacketID)
			}
			for _, id := range slices.Backward(ids) {
				if left < n || id != ids[0] { // the first stays open
					c.out = packets.AppendAck(c.out, packets.TypePubAck, packets.V5, id, 0)
				}
			}
			left -= len(ids)
		}
		c.send(&packets.PingReq{})
		c.expect(packets.TypePingResp, 1)
	})
}

func (a api) openQoS2(n int) {
	a.connectWith(persistent("backend"), "site/#").close()
	c := a.connectWith(persistent("gateway"))
	a.measure(func() {
		for from := 0; from < n; from += 100 {
			c.exchange(100, func(i int) packets.Packet {
				p := c.message(from+i, "site/1")
				p.QoS = 2
				return p
			}, packets.TypePubComp)
		}
	})
}

func (a api) expiries(n int) {
	a.fillQueue(0)
	c := a.connect("gateway")
	a.measure(func() {
		c.exchange(n, func(i int) packets.Packet {
			p := c.message(i, fmt.Sprintf(values, i))
			p.Retain = true
			p.Properties.MessageExpiryInterval = packets.Some(uint32(1000 + i*7919%5000))
			return p
		}, packets.TypePubAck)
		a.connectWith(persistent("backend")).expect(packets.TypePublish, n)
	})
}

func (a api) aliases(n int) {
	p := &packets.Connect{ClientID: "backend"}
	p.Properties.TopicAliasMaximum = packets.Some(uint16(n / 2))
	c, gateway := a.connectWith(p, "site/#"), a.connect("gateway")
	a.measure(func() { gateway.publish(3*n, values, n, c) })
}

func (a api) resume(n int) {
	c := a.connectWith(persistent("backend"))
	c.subscribe(n, values)
	c.close()
	a.measure(func() {
		for range 4 {
			a.connectWith(persistent("backend")).close()
		}
	})
}

func (a api) retainedPerFilter(n int) {
	a.fillRetained(n)
	c := a.connectWith(persistent("backend"))
	a.measure(func() {
		c.subscribeAtOnce(numbered(n, "site/%d/#"), 1)
		c.expect(packets.TypePublish, n)
	})
}

// liveRetained publishes while the retained messages of many filters wait for a slow client.
func (a api) liveRetained(n int) {
	a.fillRetained(10 * n)
	c := a.connectWith(persistent("backend"))
	gateway := a.connect("gateway")
	c.subscribeAtOnce(append([]string{"site/#"}, numbered(n, "other/%d/#")...), 1)
	a.measure(func() {
		gateway.retain(n, func(i int) string { return fmt.Sprintf("other/%d/x", i) })
		c.expect(packets.TypePublish, 11*n)
	})
}

func (a api) willsAtOnce(n int) { wills(a.run, n) }

func (a api) absentMembers(n int) {
	for i := range n {
		a.connectWith(persistent(fmt.Sprint("worker", i)), "$share/workers/site/#").close()
	}
	c := a.connect("gateway")
	a.measure(func() {
		c.publish(10*n, values, 500)
		member := a.connectWith(persistent("new"))
		member.send(subscription(0, "$share/workers/site/#", 1))
		member.expect(packets.TypePublish, 10*n)
	})
}

func (a api) absentMembersQoS0(n int) {
	for i := range n {
		a.connectWith(persistent(fmt.Sprint("worker", i)), "$share/workers/site/#").close()
	}
	a.await("all members are away", func() bool {
		page, err := a.b.SharedGroupsPage(a.ctx, shoal.FilterQuery{}, shoal.Paging{})
		return err == nil && page.Items[0].Connected == 0
	})
	a.each(100*n, func(int) error { return a.b.Publish(a.ctx, shoal.Message{TopicName: "site/1"}) })
}

func (a api) absentOwn(n int) {
	a.fillSessions(n)
	c := a.connect("gateway")
	a.measure(func() {
		c.publish(5*n, values, n)
		for i := range n {
			a.connectWith(persistent(fmt.Sprint("device", i))).expect(packets.TypePublish, 5)
		}
	})
}

func (a api) openRequests(n int) {
	sub := a.subscription("site/#")
	a.repeat(func() { a.requestAtOnce(sub, n) })
}

// requestAtOnce makes n requests, and answers them in reverse order when all have come to sub.
func (a api) requestAtOnce(sub *shoal.Subscription, n int) {
	results := make(chan error, n)
	a.measure(func() {
		for i := range n {
			go func() {
				_, err := a.b.Request(a.ctx, valueOf(i))
				results <- err
			}()
		}
		var asked []shoal.Message
		for range n {
			m, err := sub.Next(a.ctx)
			require.NoError(a, err)
			asked = append(asked, m)
		}
		for _, m := range slices.Backward(asked) {
			reply := shoal.Message{TopicName: m.Properties.ResponseTopic.Value, Properties: m.Properties}
			require.NoError(a, a.b.Publish(a.ctx, reply))
		}
		for range n {
			require.NoError(a, <-results)
		}
	})
}
