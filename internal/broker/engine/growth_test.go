package engine

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/phase"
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
		s.enter(phase.Owned)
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
				s.mu.Lock()
				s.setOnline(online)
				s.mu.Unlock()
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

// works has the operations whose cost is measured.
var works = []struct {
	name  string
	small int
	work  func(t testing.TB) growth.Work
}{
	{"GroupOfManyMembers", 100, groupOfMany},
	{"SysSubscriptionsOfManySessions", 100, sysOfMany},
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
