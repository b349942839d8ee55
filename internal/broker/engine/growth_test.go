package engine

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/testkit/growth"
)

// The cost of each message, and of each session that connects, disconnects or moves, must not grow
// with the number of sessions. Otherwise a broker with a hundred times as many sessions would be
// ten thousand times as slow.

// unconnected returns a broker that was not started, with n disconnected sessions.
func unconnected(t testing.TB, n int) (b *Broker, list []*Session) {
	b = New(Config{})
	for i := range n {
		s := b.newSession(fmt.Sprint("s", i))
		s.enter(PhaseOwned)
		b.sessions.put(s)
		list = append(list, s)
	}
	return b, list
}

// groupOfMany lets n sessions join a shared group, connect, disconnect and leave. Each time, it
// counts the members and chooses one.
func groupOfMany(t testing.TB) growth.Work {
	return func(n int) func() {
		b, sessions := unconnected(t, n)
		subs := make([]*Subscription, n)
		const name = "$share/g/t"
		return func() {
			for i, s := range sessions {
				for range 2 {
					sub := newSubscription(name, 1, nil)
					sub.s = s
					_, err := s.subscribe(sub, decision{})
					require.NoError(t, err)
					subs[i] = sub
				}
			}
			g := b.groups.Get(name)
			come := func(online bool, s *Session) {
				s.lock()
				s.setOnline(online)
				s.unlock()
			}
			for i, s := range sessions {
				come(true, s)
				if g.Count() != (fsm.Members{All: n, Online: 1, Queuing: n - 1}) ||
					g.pick("") != subs[i] {
					panic("one is online")
				}
				come(false, s)
			}
			for i := range sessions {
				sessions[n-1-i].unsubscribe(name)
			}
			if b.groups.Get(name) != nil {
				panic("all have left")
			}
		}
	}
}

// sysOfMany lets as many sessions as there are subscribe to a $SYS topic.
func sysOfMany(t testing.TB) growth.Work {
	return func(n int) func() {
		b, _ := unconnected(t, n)
		b.sys.Start()
		return func() {
			for range n {
				if len(b.sys.Messages("$SYS/broker/uptime", time.Now())) != 1 {
					panic("there is one")
				}
			}
		}
	}
}

// sessionOfMany returns a session with a subscription for each number below n.
func sessionOfMany(t testing.TB, n int, format string) (s *Session, subs []*Subscription) {
	_, sessions := unconnected(t, 1)
	s = sessions[0]
	for i := range n {
		sub := newSubscription(fmt.Sprintf(format, i), 1, nil)
		sub.s = s
		_, err := s.subscribe(sub, decision{})
		require.NoError(t, err)
		subs = append(subs, sub)
	}
	return s, subs
}

// successorsAmongMany ends the shared subscriptions of a session, and asks for a successor of each.
func successorsAmongMany(t testing.TB) growth.Work {
	return func(n int) func() {
		s, subs := sessionOfMany(t, n, "$share/g/site/+/%d/#")
		return func() {
			for _, sub := range subs {
				if s.hasSuccessor(sub, map[*Subscription]bool{sub: true}) {
					panic("no two overlap")
				}
				s.unsubscribe(sub.filter)
			}
		}
	}
}

// deniedAmongMany offers a message to each subscription of a session, and all are suspended.
func deniedAmongMany(t testing.TB) growth.Work {
	return func(n int) func() {
		s, subs := sessionOfMany(t, n, "site/%d")
		for _, sub := range subs {
			s.restrictions = s.restrictions.With(sub.filter, access.Suspension)
		}
		s.rightsStamp = access.StampOf(s.b.access.Epoch().Now())
		return func() {
			for _, sub := range subs {
				if s.takesRestricted(sub, access.GrantedMessage{Topic: sub.filter}) {
					panic("it is denied")
				}
			}
		}
	}
}

// refreshAmongMany refreshes the only group of a session once for each of its other subscriptions.
func refreshAmongMany(t testing.TB) growth.Work {
	return func(n int) func() {
		s, _ := sessionOfMany(t, n, "site/%d")
		member := newSubscription("$share/g/t", 1, nil)
		member.s = s
		_, err := s.subscribe(member, decision{})
		require.NoError(t, err)
		return func() {
			for range n {
				s.refreshGroups()
			}
		}
	}
}

// groupsOfOneTopic lists the groups that match a message.
func groupsOfOneTopic(t testing.TB) growth.Work {
	return func(n int) func() {
		s, _ := sessionOfMany(t, n, "$share/g%d/t")
		return func() {
			if len(s.b.AppendGroupsOf([]string{"$share/g0/t"}, "t")) != n {
				panic("each is there once")
			}
		}
	}
}

// localsOfOneTopic routes a message to subscriptions of the application that each match it twice.
func localsOfOneTopic(t testing.TB) growth.Work {
	return func(n int) func() {
		b, _ := unconnected(t, 0)
		for range n {
			l := &LocalSubscription{b: b, opts: SubscribeOptions{Buffer: 2, BufferBytes: 1 << 20}}
			for _, filter := range []string{"t", "#"} {
				sub := newSubscription(filter, 0, nil)
				sub.local = l
				l.subs = append(l.subs, sub)
				b.addSubscription(sub, nil)
			}
		}
		return func() {
			batch := b.NewBatch()
			defer batch.Release()
			batch.begin(&Message{TopicName: "t"}, "")
			b.routeHere(batch)
			if int(batch.routed.takers) != n {
				panic("each gets it once")
			}
		}
	}
}

// works has the operations whose cost is measured.
var works = []struct {
	name  string
	small int
	work  func(t testing.TB) growth.Work
}{
	{"GroupOfManyMembers", 100, groupOfMany},
	{"SysSubscriptionsOfManySessions", 100, sysOfMany},
	{"SuccessorsAmongManySubscriptions", 100, successorsAmongMany},
	{"DeniedAmongManySubscriptions", 100, deniedAmongMany},
	{"RefreshAmongManySubscriptions", 50, refreshAmongMany},
	{"GroupsOfOneTopic", 100, groupsOfOneTopic},
	{"SubscriptionsOfTheProgramForOneTopic", 200, localsOfOneTopic},
}

func TestCostsDoNotGrowWithHowManyThereAre(t *testing.T) {
	for _, w := range works {
		t.Run(w.name, func(t *testing.T) { growth.Linear(t, w.small, w.work(t)) })
	}
}

func BenchmarkGrowth(b *testing.B) {
	for _, w := range works {
		b.Run(w.name, func(b *testing.B) { growth.Benchmark(b, w.small, w.work(b)) })
	}
}

// A commit makes the PUBRELs of a whole window ready, one after the other.
func TestPubRelsLeaveTheirListInLinearTime(t *testing.T) {
	growth.Linear(t, 600, func(n int) func() {
		var list lazyList[*PendingPubRel]
		for range n {
			list.add(new(PendingPubRel))
		}
		return func() {
			for range n {
				list.dropFirst(1)
			}
			require.Empty(t, list.all())
		}
	})
}
