package dedup

import (
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

func newRegistry() *Registry {
	x := new(Registry)
	x.Reset()
	return x
}

func to(name string) Recipient { return Recipient{Kind: Session, Name: name} }

// TestRepetitionsAreToldFromLaterMessages checks that repetitions are recognised by the moments at
// which exchanges and connections started.
func TestRepetitionsAreToldFromLaterMessages(t *testing.T) {
	at := func(at, again uint64) *session.Origin {
		return &session.Origin{PacketID: 7, At: at, Again: again}
	}
	x := newRegistry()
	s := to("s")
	require.True(t, x.Take("p", at(10, 0), s, false))
	require.True(t, x.Take("p", at(10, 0), s, false),
		"the same transmission, to both owners of a session that moves")
	require.False(t, x.Take("p", at(10, 0), s, true),
		"to the successor, after it was lost on the way to the session's owner")
	require.False(t, x.Take("p", at(15, 13), s, false),
		"sent again on a connection that began later")
	require.True(t, x.Take("p", at(16, 0), s, false),
		"the identifier is used again, and this node has not heard yet that the first is over")
	require.False(t, x.Take("p", at(10, 0), s, false), "the first, late")
	require.True(t, x.Take("p", at(20, 12), s, false),
		"DUP on the connection on which the second exchange began")
	require.True(t, x.Take("q", at(20, 18), s, false), "another publisher's")
	require.True(t, x.Take("p", at(20, 18), Recipient{Kind: Group, Name: "s"}, false),
		"a group of that name")

	x.End("p", Key{PacketID: 7}, 20)
	require.True(t, x.Has("p", at(21, 21), s), "it began at 20")
	x.End("p", Key{PacketID: 7}, 21)
	require.False(t, x.Has("p", at(21, 21), s))
	x.EndAll("q", 21)
	require.True(t, x.IsEmpty())

	require.True(t, x.Arrive("p", at(30, 0)))
	require.False(t, x.Arrive("p", at(33, 32)))
	require.True(t, x.Arrive("p", at(33, 0)))
	x.EndAll("p", 34)
	require.True(t, x.IsEmpty())
}

// TestWillComesOnceWhoeverPublishesIt checks that a will is delivered once although two nodes
// publish it that have applied different numbers of commands.
func TestWillComesOnceWhoeverPublishesIt(t *testing.T) {
	will := func(at, again uint64) *session.Origin {
		return &session.Origin{Will: 4, At: at, Again: again}
	}
	x := newRegistry()
	require.True(t, x.Take("p", will(40, math.MaxUint64), to("s"), false))
	require.False(t, x.Take("p", will(45, 0), to("s"), false), "by the first node, and late")
	require.True(t, x.Arrive("p", will(40, math.MaxUint64)))
	require.False(t, x.Arrive("p", will(45, 0)))
	x.EndAll("p", 100)
	require.False(t, x.IsEmpty(), "wills outlive the session")
	x.End("p", Key{Will: 4}, math.MaxUint64)
	require.True(t, x.IsEmpty())
}

// TestWhatIsCommittedOutlivesWhatIsLocal checks that a node that discards its sessions deletes only
// its local deliveries. Those that all nodes know are kept, also in a snapshot.
func TestWhatIsCommittedOutlivesWhatIsLocal(t *testing.T) {
	x := newRegistry()
	o := &session.Origin{PacketID: 7, At: 3}
	known := Recipient{Kind: Session, Name: "known", Seq: 4}
	x.Take("p", o, known, false)
	x.Agree("p", o, known)
	x.Take("p", o, to("own"), false)
	require.True(t, x.HasLocally("p", o, to("own")))
	require.False(t, x.HasLocally("p", o, known))
	x.ForgetLocalOf("own")
	require.False(t, x.Has("p", o, to("own")))
	x.Take("p", o, to("own"), false)
	x.Arrive("p", o)
	x.ForgetLocal()
	require.False(t, x.Has("p", o, to("own")))
	require.True(t, x.Has("p", o, known))

	again := newRegistry()
	for _, b := range x.Records('d') {
		r := codec.NewReader(b)
		require.Equal(t, byte('d'), r.Byte())
		again.Restore(r)
		require.NoError(t, r.Err())
	}
	require.True(t, again.Has("p", o, known))
	again.Retract("known", 4)
	require.True(t, again.Has("p", o, known))
	again.Retract("known", 3)
	require.False(t, again.Has("p", o, known))
}

// TestWhatTheNextOwnerCollectsStaysCommitted checks what happens when a session moves: one
// transmission reaches both owners, and all nodes hear from the previous one that the session has
// the message. They still know that after the next owner has got its copy and lost the session
// again.
func TestWhatTheNextOwnerCollectsStaysCommitted(t *testing.T) {
	x := newRegistry()
	o := &session.Origin{PacketID: 7, At: 3}
	s := Recipient{Kind: Session, Name: "s", Seq: 4}
	x.Agree("p", o, s)
	require.True(t, x.Take("p", o, to("s"), false))
	x.ForgetLocalOf("s")
	require.True(t, x.Has("p", o, to("s")))

	x.Take("p", o, to("s"), false)
	x.Retract("s", 3) // the previous owner had got it too late
	require.True(t, x.HasLocally("p", o, to("s")))
}

// TestHistoryGoesWithTheSession checks that the next owner of a session knows which messages the
// session has had.
func TestHistoryGoesWithTheSession(t *testing.T) {
	last, next := newRegistry(), newRegistry()
	o := &session.Origin{PacketID: 7, At: 3}
	last.Take("local", o, Recipient{Kind: Session, Name: "s", Filter: "f"}, false)
	last.Agree("agreed", o, to("s"))
	last.Take("p", o, to("another"), false)
	h := next.ReadHistory(codec.NewReader(last.AppendHistory(nil, "s")), "s")
	for _, tc := range []struct {
		publisher, filter string
		has               bool
	}{
		{"local", "f", true},
		{"local", "g", false},
		{"agreed", "f", true},
		{"agreed", "g", true},
		{"p", "f", false},
	} {
		require.Equal(t, tc.has, h.Has(tc.publisher, o, tc.filter, 0), "%v", tc)
	}
	require.False(t, h.Has("local", nil, "f", 0))
	require.True(t, next.HasLocally("local", o, Recipient{Kind: Session, Name: "s", Filter: "f"}))
	require.False(t, next.Has("agreed", o, to("s")), "all nodes know that, or it is over")
}

// TestDeliveriesOfASessionEndInAnyOrder checks that each delivery is deleted with its exchange, and
// all remaining ones with the session.
func TestDeliveriesOfASessionEndInAnyOrder(t *testing.T) {
	for _, order := range [][]string{
		{"a", "b", "c"}, {"c", "b", "a"}, {"b", "a", "c"}, {"b", "c", "a"},
	} {
		x := newRegistry()
		o := &session.Origin{PacketID: 7, At: 3}
		left := map[string]bool{}
		for _, p := range []string{"a", "b", "c", "d", "e"} {
			require.True(t, x.Take(p, o, to("s"), false))
			left[p] = true
		}
		for _, p := range order {
			x.End(p, Key{PacketID: 7}, 4)
			delete(left, p)
			has := map[string]bool{}
			for d := x.bySession["s"]; d != nil; d = d.next {
				has[d.ex.publisher] = true
			}
			require.Equal(t, left, has)
		}
		x.ForgetLocalOf("s")
		require.True(t, x.IsEmpty())
		require.Empty(t, x.bySession)
	}
}

// TestMomentsGrow checks that each moment of a node is greater than the previous one, with and
// without new commands.
func TestMomentsGrow(t *testing.T) {
	applied := uint64(0)
	c := NewClock(func() uint64 { return applied })
	last := c.Next()
	for i := range 100 {
		if i%10 == 9 {
			applied++
			require.GreaterOrEqual(t, c.Next(), TimeAfter(applied))
		}
		next := c.Next()
		require.Greater(t, next, last)
		last = next
	}
}

// An exchange ends, and a delivery of its message becomes known later. The next message with the
// same packet identifier is not taken for a repetition, although it is sent twice itself.
func TestDeliveryIsKnownAfterTheEnd(t *testing.T) {
	late := &session.Origin{PacketID: 7, At: 10}
	last := newRegistry()
	require.True(t, last.Take("p", late, to("s"), false))
	history := last.AppendHistory(nil, "s")
	learn := map[string]func(x *Registry){
		"from the previous owner of the session": func(x *Registry) {
			x.ReadHistory(codec.NewReader(history), "s")
		},
		"from a deduplication record": func(x *Registry) { x.Agree("p", late, to("s")) },
		"from a late copy":            func(x *Registry) { x.Take("p", late, to("s"), true) },
		"by a session that ends soon": func(x *Registry) { x.Arrive("p", late) },
	}
	for name, end := range map[string]func(x *Registry){
		"the exchange ends":             func(x *Registry) { x.End("p", Key{PacketID: 7}, 20) },
		"the publisher's session ends":  func(x *Registry) { x.EndAll("p", 20) },
		"an earlier exchange has ended": func(x *Registry) { x.End("p", Key{PacketID: 7}, 5) },
	} {
		for how, fn := range learn {
			t.Run(name+", "+how, func(t *testing.T) {
				x := newRegistry()
				end(x)
				fn(x)
				require.Equal(t, name != "an earlier exchange has ended", x.IsEmpty())
			})
		}
	}
}

// The ends of exchanges are remembered for a while, but not forever.
func TestFewEndsAreRemembered(t *testing.T) {
	x := newRegistry()
	for i := range uint64(10 * endedLimit) {
		x.End(fmt.Sprint("p", i), Key{PacketID: 7}, 20)
		require.LessOrEqual(t, x.ended.now.len()+x.ended.before.len(), 2*endedLimit)
	}
	require.True(t, x.ended.has(fmt.Sprint("p", 9*endedLimit), &session.Origin{PacketID: 7, At: 10}))
}

// TestTwoOwnersHaveDifferentTransmissions checks that the next owner of a moving session remembers
// the first transmission when it learns that the previous owner has got the second one.
func TestTwoOwnersHaveDifferentTransmissions(t *testing.T) {
	first := &session.Origin{PacketID: 7, At: 3}
	second := &session.Origin{PacketID: 7, At: 6, Again: 5}
	x := newRegistry()
	s := to("s")
	require.True(t, x.TakeArriving("p", first, s))
	x.Agree("p", second, s)
	require.False(t, x.TakeArriving("p", second, s))
}
