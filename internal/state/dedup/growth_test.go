package dedup

import (
	"fmt"
	"testing"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/growth"
)

func names(n int) []string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprint("s", i)
	}
	return list
}

// oneMessageToMany delivers one message to n sessions, which then end.
func oneMessageToMany(n int) func() {
	x := newRegistry()
	o := &session.Origin{PacketID: 7, At: 3}
	sessions := names(n)
	return func() {
		for _, name := range sessions {
			if !x.Take("p", o, Recipient{Kind: Session, Name: name, Filter: "f"}, false) {
				panic("it is the first")
			}
		}
		for _, name := range sessions {
			x.ForgetLocalOf(name)
		}
		if !x.IsEmpty() {
			panic("nobody has it any more")
		}
	}
}

// messagesOfManyMove delivers a message from each of n publishers to another session. Each session
// then moves to another node.
func messagesOfManyMove(n int) func() {
	x := newRegistry()
	sessions := names(n)
	for _, name := range sessions {
		x.Take(name, &session.Origin{PacketID: 7, At: 3},
			Recipient{Kind: Session, Name: name, Filter: "f"}, false)
	}
	return func() {
		for _, name := range sessions {
			if x.AppendHistory(nil, name)[0] != 1 {
				panic("it has one")
			}
			x.Retract(name, 0)
			x.ForgetLocalOf(name)
		}
	}
}

// earlierExchangesEnd lets a client complete n exchanges that it had left open.
func earlierExchangesEnd(n int) func() {
	ids := make([]uint16, n)
	for i := range ids {
		ids[i] = uint16(i + 1)
	}
	return func() {
		var x EarlierExchanges
		x.Learn(ids)
		for i := range n {
			if id := uint16(i + 1); !x.Use(id) || x.Use(id) {
				panic("only the first use belongs to the earlier exchange")
			}
		}
	}
}

var works = map[string]growth.Work{
	"OneMessageToManySessions": oneMessageToMany,
	"SessionsWithMessagesMove": messagesOfManyMove,
	"EarlierExchangesEnd":      earlierExchangesEnd,
}

func TestCostsDoNotGrowWithHowManyThereAre(t *testing.T) {
	for name, work := range works {
		t.Run(name, func(t *testing.T) { growth.Linear(t, 160, work) })
	}
}

func BenchmarkGrowth(b *testing.B) {
	for name, work := range works {
		b.Run(name, func(b *testing.B) { growth.Benchmark(b, 160, work) })
	}
}
