package history_test

import (
	"testing"
	"time"

	"github.com/shoalmq/shoal/cluster/history"
)

func TestShared(t *testing.T) {
	run(t, []scenario{
		{"one member", func(s *script) {
			a, b := s.persistent("a", group), s.persistent("b", group)
			s.pub().pub1("m").pub1("n")
			a.got("m", 1).drained()
			b.got("n", 1).drained()
		}, nil},
		{"two members", func(s *script) {
			a, b := s.persistent("a", group), s.persistent("b", group)
			s.pub().pub1("m")
			a.got("m", 1)
			b.got("m", 1)
		}, one(history.SharedTwice)},
		{"two members of two groups", func(s *script) {
			a, b := s.persistent("a", group), s.persistent("b", "$share/h/t")
			s.pub().pub1("m")
			a.got("m", 1)
			b.got("m", 1)
		}, nil},
		{"two members, and the first went away", func(s *script) {
			a, b := s.persistent("a", group), s.persistent("b", group)
			s.pub().pub1("m")
			a.got("m", 1).drop()
			b.got("m", 1, dup)
		}, nil},
		{
			"two members, and the first had taken its leave, which its node had not read",
			func(s *script) {
				a, b := s.persistent("a", group), s.persistent("b", group)
				a.bye()
				s.pub().pub1("m")
				a.got("m", 1)
				b.got("m", 1, dup)
			}, nil,
		},
		{"two members, and the first connects again, without an answer", func(s *script) {
			a, b := s.persistent("a", group), s.persistent("b", group)
			s.pub().pub1("m")
			a.begin(clean)
			a.got("m", 1)
			b.got("m", 1, dup)
		}, nil},
		{"two members, and the first one notices late that the broker has closed its connection", func(
			s *script,
		) {
			a, b := s.persistent("a", group), s.persistent("b", group)
			s.pub().pub1("m")
			a.got("m", 1)
			b.got("m", 1, dup)
			a.lost()
		}, nil},
		{"two members, and the first one is gone long afterwards", func(s *script) {
			a, b := s.persistent("a", group), s.persistent("b", group)
			s.pub().pub1("m")
			a.got("m", 1)
			b.got("m", 1)
			s.wait(time.Second)
			a.lost()
		}, one(history.SharedTwice)},
		{"two members, and a third had taken its leave before, and was gone", func(s *script) {
			a, b := s.persistent("a", group), s.persistent("b", group)
			s.persistent("c", group).bye().drop()
			s.pub().pub1("m")
			a.got("m", 1)
			b.got("m", 1)
		}, one(history.SharedTwice)},
		{"two members, in a fault", func(s *script) {
			s.fault("partition", "n1")
			a, b := s.persistent("a", group), s.persistent("b", group)
			s.pub().pub1("m")
			a.got("m", 1)
			b.got("m", 1)
		}, one(history.SharedTwice)},
		{"two members with QoS 2, in a fault", func(s *script) {
			s.fault("partition", "n1")
			a, b := s.persistent("a", group), s.persistent("b", group)
			s.pub().pub2("m")
			a.got("m", 2)
			b.got("m", 2)
		}, one(history.SharedTwice)},
		{"two members with QoS 2, and the session of the first has ended", func(s *script) {
			a, b := s.transient("a", group), s.persistent("b", group)
			s.pub().pub2("m")
			a.got("m", 2).drop()
			b.got("m", 2)
		}, one(history.SharedTwice)},
		{"two members, and the first one got it with QoS 1 and went away", func(s *script) {
			a, b := s.as("a", "n1").open(keep).sub(group, 1), s.persistent("b", group)
			s.pub().pub2("m")
			a.got("m", 1).drop()
			b.got("m", 2)
		}, nil},
		{"two members, after a fault", func(s *script) {
			s.fault("partition", "n1")
			s.calm()
			a, b := s.persistent("a", group), s.persistent("b", group)
			s.pub().pub1("m")
			a.got("m", 1)
			b.got("m", 1)
		}, one(history.SharedTwice)},
		{"two members, one with a subscription of its own", func(s *script) {
			a, b := s.persistent("a", group), s.persistent("b", group).sub("+", 1)
			s.pub().pub1("m")
			a.got("m", 1)
			b.got("m", 1)
		}, nil},
		{"sent twice", func(s *script) {
			a, b := s.persistent("a", group), s.persistent("b", group)
			p := s.pub().sends("m", 1).drop()
			p.open(clean).pub1("m", dup)
			a.got("m", 1)
			b.got("m", 1)
		}, nil},
		{"no member", func(s *script) {
			a := s.persistent("a", group)
			s.pub().pub1("m")
			a.drained()
		}, one(history.SharedLost)},
		{"no member, after a visitor left", func(s *script) {
			v, a := s.transient("v", group), s.persistent("a", group)
			s.pub().pub1("m")
			v.drop()
			a.drained()
		}, one(history.SharedLost)},
		{"QoS 2 of a visitor that left", func(s *script) {
			v, a := s.transient("v", group), s.persistent("a", group)
			s.pub().pub2("m")
			v.drop()
			a.drained()
		}, nil},
		{"QoS 2 of a visitor with QoS 1 that left", func(s *script) {
			v := s.as("v", "n1").open(clean).sub(group, 1)
			a := s.persistent("a", group)
			s.pub().pub2("m")
			v.drop()
			a.drained()
		}, one(history.SharedLost)},
		{"QoS 2 after a visitor has left, which the broker may not know", func(s *script) {
			v, a := s.transient("v", group), s.persistent("a", group)
			v.drop()
			s.pub().pub2("m")
			a.drained()
		}, nil},
		{"QoS 2 after the broker has closed the connection of a visitor", func(s *script) {
			v, a := s.transient("v", group), s.persistent("a", group)
			v.lost()
			s.pub().pub2("m")
			a.drained()
		}, one(history.SharedLost)},
		{"QoS 2 after a visitor has begun another session", func(s *script) {
			v, a := s.transient("v", group), s.persistent("a", group)
			v.drop().open(clean)
			s.pub().pub2("m")
			a.drained()
		}, one(history.SharedLost)},
		{"QoS 2 after a visitor with QoS 1 has left", func(s *script) {
			v := s.as("v", "n1").open(clean).sub(group, 1)
			a := s.persistent("a", group)
			v.drop()
			s.pub().pub2("m")
			a.drained()
		}, one(history.SharedLost)},
		{"a member away has it", func(s *script) {
			b, a := s.persistent("b", group), s.persistent("a", group)
			s.pub().pub1("m")
			b.drop()
			a.drained()
		}, nil},
		{"a member took it along", func(s *script) {
			b, a := s.persistent("b", group), s.persistent("a", group)
			s.pub().pub1("m")
			b.unsub(group).drained()
			a.drained()
		}, nil},
	}, history.Options{})
}

// Messages for a member that has just gone are passed on to another one, behind later messages.
func TestOrderInAGroupAfterAMemberHasGone(t *testing.T) {
	gone := func(since time.Duration) func(*script) {
		return func(s *script) {
			a, b := s.persistent("a", group), s.persistent("b", group)
			a.drop()
			s.wait(since)
			s.pub().pub1("m").pub1("n")
			b.got("n", 1).got("m", 1)
		}
	}
	run(t, []scenario{
		{"just before", gone(500 * time.Millisecond), nil},
		{"long before", gone(2 * time.Second), one(history.Disorder)},
	}, history.Options{})
}
