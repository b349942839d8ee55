package history_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/history"
	"github.com/shoalmq/shoal/packets"
)

const acme = "$shoal/tenant/acme/"

func TestDropsAtLimits(t *testing.T) {
	large := func(e *history.Event) { e.Bytes = 1000 }
	// misses has an offline client, for which some messages are published. It gets the first ones.
	misses := func(s *script, client, topic string, published, got int) {
		sub := s.persistent(client, topic).drop()
		pub := s.pub()
		for i := range published {
			pub.pub1(fmt.Sprint(topic, i), to(topic), large)
		}
		pub.drop()
		sub = sub.open(keep, present)
		for i := range got {
			sub.got(fmt.Sprint(topic, i), 1, to(topic))
		}
		sub.drained()
	}
	ownLimit := history.Event{Kind: history.Limit, Client: "a", Messages: 3}
	tenantLimit := history.Event{Kind: history.Limit, Client: acme, Bytes: 5000}
	lost := one(history.MessageLost)
	run(t, []scenario{
		{"its own queue is full", func(s *script) { s.add(ownLimit); misses(s, "a", "t", 5, 3) }, nil},
		{"its own queue has room", func(s *script) { s.add(ownLimit); misses(s, "a", "t", 3, 2) }, lost},
		{"the limit is another client's", func(s *script) { s.add(ownLimit); misses(s, "b", "t", 4, 3) }, lost},
		{"its queue was emptied long ago", func(s *script) {
			s.add(ownLimit)
			sub, pub := s.persistent("a", "t"), s.pub()
			for i := range 5 {
				pub.pub1(fmt.Sprint(i))
				sub.got(fmt.Sprint(i), 1)
			}
			s.wait(time.Minute)
			pub.pub1("late")
			sub.drained()
		}, lost},
		{"its queue is full of messages that wait for their PUBCOMP", func(s *script) {
			s.add(history.Event{Kind: history.Limit, Client: "a", Messages: 1})
			sub, pub := s.persistent("a", "t"), s.pub()
			pub.pub2("first")
			sub.got("first", 2).add(history.Event{Kind: history.Acknowledge, PacketID: 1}).drop()
			s.wait(time.Minute)
			pub.pub1("late")
			sub.open(keep, present).add(history.Event{Kind: history.Release, PacketID: 1}).drained()
		}, nil},
		{"the longest queue of a full tenant", func(s *script) { s.add(tenantLimit); misses(s, acme+"a", "t", 6, 4) }, nil},
		{"the tenant has room", func(s *script) { s.add(tenantLimit); misses(s, acme+"a", "t", 3, 2) }, lost},
		{"a short queue of a full tenant", func(s *script) {
			s.add(tenantLimit)
			misses(s, acme+"long", "t", 6, 4)
			misses(s, acme+"short", "u", 1, 0)
		}, lost},
		{"another tenant is full", func(s *script) { s.add(tenantLimit); misses(s, "$shoal/tenant/beta/a", "t", 6, 5) }, lost},
	}, history.Options{})
}

func TestRecorderAddsTheTenantToTopics(t *testing.T) {
	r := history.NewRecorder()
	c := r.Conn(acme+"a", "n1")
	c.Sent(&packets.Connect{Will: &packets.Will{TopicName: "w"}})
	c.Sent(&packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: "t/#"}, {TopicFilter: "$share/g/t"}}})
	c.Received(&packets.Publish{TopicName: "t"})
	h := r.History()
	require.Equal(t, []string{acme + "w", acme + "t/#", "$share/g/" + acme + "t", acme + "t"},
		[]string{h[0].Will.Topic, h[1].Subscriptions[0].TopicFilter, h[1].Subscriptions[1].TopicFilter, h[2].Topic})
}
