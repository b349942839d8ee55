package dedup

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// step is something that happens to the Registry of one node.
type step struct {
	name   string
	do     func(x *Registry)
	agrees bool // all nodes know afterwards that the session has had the message
}

// readHistoryWith reads the History of a session whose previous owner alone knows of a
// transmission.
func readHistoryWith(x *Registry, o *session.Origin) {
	last := newRegistry()
	last.Take("p", o, to("s"), false)
	x.ReadHistory(codec.NewReader(last.AppendHistory(nil, "s")), "s")
}

// stepsWith returns the ways in which a node learns of transmissions, and forgets them.
func stepsWith(transmissions ...*session.Origin) []step {
	steps := []step{{name: "the session leaves", do: func(x *Registry) { x.ForgetLocalOf("s") }}}
	for _, o := range transmissions {
		name := func(what string) string { return fmt.Sprint(what, " ", o.At) }
		steps = append(steps,
			step{name("take"), func(x *Registry) { x.Take("p", o, to("s"), false) }, false},
			step{name("fail over"), func(x *Registry) { x.Take("p", o, to("s"), true) }, false},
			step{name("collect"), func(x *Registry) { x.TakeArriving("p", o, to("s")) }, false},
			step{name("history"), func(x *Registry) { readHistoryWith(x, o) }, false},
			step{name("agree"), func(x *Registry) { x.Agree("p", o, to("s")) }, true},
		)
	}
	return steps
}

// Each node may take over a session, and gets no History then. So it must keep a committed
// delivery, whatever it has learned of other transmissions, and in whichever order.
func TestNoOrderOfStepsLosesACommittedDelivery(t *testing.T) {
	steps := stepsWith(&session.Origin{PacketID: 7, At: 3},
		&session.Origin{PacketID: 7, At: 6, Again: 5},
		&session.Origin{PacketID: 7, At: 9, Again: 8})
	repetition := &session.Origin{PacketID: 7, At: 12, Again: 11}
	var walk func(path []step)
	walk = func(path []step) {
		x := newRegistry()
		agreed := false
		var names []string
		for _, s := range path {
			s.do(x)
			agreed = agreed || s.agrees
			names = append(names, s.name)
		}
		x.ForgetLocal()
		require.Equal(t, !agreed, x.Take("p", repetition, to("s"), false), names)
		if len(path) < 4 {
			for _, s := range steps {
				walk(append(slices.Clip(path), s))
			}
		}
	}
	walk(nil)
}

// A node may read a History before it has heard of the end of the previous exchange with the same
// packet identifier. It knows of the present message before and after that end.
func TestHistoryComesBeforeTheEndOfTheLastExchange(t *testing.T) {
	earlier := &session.Origin{PacketID: 7, At: 3}
	for name, present := range map[string]*session.Origin{
		"sent once":  {PacketID: 7, At: 9},
		"sent again": {PacketID: 7, At: 9, Again: 8},
	} {
		t.Run(name, func(t *testing.T) {
			x := newRegistry()
			x.Agree("p", earlier, to("s"))
			readHistoryWith(x, present)
			require.True(t, x.Has("p", present, to("s")))
			require.False(t, x.Take("p", present, to("s"), true))
			x.End("p", Key{PacketID: 7}, 5)
			require.False(t, x.Take("p", present, to("s"), true))
		})
	}
}

// A node collects a message for a session that then moves to a third node without it. If the first
// node takes over the session later, it must not take the message for a repetition.
func TestRetractedDeliveryDoesNotStayWithASessionThatWasDiscarded(t *testing.T) {
	for name, discard := range map[string]func(x *Registry){
		"the move fails":      func(x *Registry) { x.ForgetLocalOf("s") },
		"the node is evicted": (*Registry).ForgetLocal,
	} {
		t.Run(name, func(t *testing.T) {
			x := newRegistry()
			o := &session.Origin{PacketID: 7, At: 3}
			x.TakeArriving("p", o, to("s"))
			x.Agree("p", o, Recipient{Kind: Session, Name: "s", Seq: 4})
			discard(x)
			x.Retract("s", 3)
			require.True(t, x.Take("p", o, to("s"), true))
		})
	}
}
