package history_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/history"
)

// rulesOf returns the rules that are broken, each once.
func rulesOf(r history.Report) []history.Rule {
	var rules []history.Rule
	seen := make(map[history.Rule]bool)
	for _, v := range r.Violations {
		if !seen[v.Rule] {
			seen[v.Rule] = true
			rules = append(rules, v.Rule)
		}
	}
	return rules
}

// scenario is a history and what is wrong with it; nothing, if no rules are named.
type scenario struct {
	name  string
	write func(s *script)
	rules []history.Rule
}

func one(r history.Rule) []history.Rule { return []history.Rule{r} }

func run(t *testing.T, scenarios []scenario, o history.Options) {
	t.Helper()
	for _, sc := range scenarios {
		t.Run(sc.name, func(t *testing.T) {
			s := &script{}
			sc.write(s)
			r := history.Check(s.h, o)
			require.Equal(t, sc.rules, rulesOf(r), "%+v", r.Violations)
			for _, v := range r.Violations {
				require.NotEmpty(t, v.Events)
			}
		})
	}
}

func TestDisorder(t *testing.T) {
	run(t, []scenario{
		{"in order", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("1").pub1("2")
			k.got("1", 1).got("2", 1)
		}, nil},
		{"first sent while unsubscribed, and sent again", func(s *script) {
			k := s.persistent("k", "t").unsub("t")
			p := s.as("p", "n1").open(keep).sends("1", 1)
			k.sub("t", 1)
			p.sends("2", 1)
			k.got("2", 1)
			p.drop().open(keep, present).sends("1", 1, dup, id(1)).sends("2", 1, dup, id(2))
			k.got("1", 1, id(2))
		}, nil},
		{"first sent while subscribed, and sent again", func(s *script) {
			k := s.persistent("k", "t")
			p := s.as("p", "n1").open(keep).sends("1", 1)
			p.sends("2", 1)
			k.got("2", 1)
			p.drop().open(keep, present).sends("1", 1, dup, id(1)).sends("2", 1, dup, id(2))
			k.got("1", 1, id(2))
		}, one(history.Disorder)},
		{"first sent just before an UNSUBSCRIBE, and sent again", func(s *script) {
			k := s.persistent("k", "t")
			p := s.as("p", "n1").open(keep).sends("1", 1)
			k.unsub("t").sub("t", 1)
			p.sends("2", 1)
			k.got("2", 1)
			p.drop().open(keep, present).sends("1", 1, dup, id(1)).sends("2", 1, dup, id(2))
			k.got("1", 1, id(2))
		}, nil},
		{"out of order", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("1").pub1("2")
			k.got("2", 1).got("1", 1)
		}, one(history.Disorder)},
		{"subscribed in between, and sent again", func(s *script) {
			p := s.as("pub", "n1").open(keep).sends("1", 1, id(1))
			k := s.persistent("k", "t")
			p.sends("2", 1, id(2))
			k.got("2", 1)
			p.drop().open(keep, present).sends("1", 1, dup, id(1)).acked(history.PubAck,
				id(1)).sends("2", 1, dup, id(2)).acked(history.PubAck, id(2))
			k.got("1", 1, id(2)).got("2", 1, id(3))
		}, nil},
		{"subscribed before, and sent again", func(s *script) {
			k := s.persistent("k", "t")
			p := s.as("pub", "n1").open(keep).sends("1", 1, id(1)).sends("2", 1, id(2))
			k.got("2", 1)
			p.drop().open(keep, present).sends("1", 1, dup, id(1)).acked(history.PubAck,
				id(1)).sends("2", 1, dup, id(2)).acked(history.PubAck, id(2))
			k.got("1", 1, id(2)).got("2", 1, id(3))
		}, one(history.Disorder)},
		{"out of order, QoS 0", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().sends("1", 0).sends("2", 0)
			k.got("2", 0).got("1", 0)
		}, one(history.Disorder)},
		{"one too late among many", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("1").pub1("2").pub1("3").pub1("4")
			k.got("1", 1).got("3", 1).got("4", 1).got("2", 1)
		}, one(history.Disorder)},
		{"repetitions are not first", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("1").pub1("2")
			k.got("1", 1).got("2", 1).drop().open(keep, present).got("1", 1, dup).got("2", 1, dup)
		}, nil},
		{"other topics", func(s *script) {
			k := s.persistent("k", "+")
			s.pub().pub1("1").pub1("2", to("u"))
			k.got("2", 1, to("u")).got("1", 1)
		}, nil},
		{"other QoS", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("1").sends("2", 0)
			k.got("2", 0).got("1", 1)
		}, nil},
		{"other publishers", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("1")
			s.as("q", "n2").open(clean).pub1("2")
			k.got("2", 1).got("1", 1)
		}, nil},
		{"refused and sent again", func(s *script) {
			k := s.persistent("k", "t")
			p := s.pub().sends("1", 1).acked(history.PubAck, code(0x97))
			p.pub1("2").pub1("1")
			k.got("2", 1).got("1", 1)
		}, nil},
		{"given up, and the next one over another connection", func(s *script) {
			k := s.persistent("k", "t")
			p := s.pub().sends("1", 1).drop()
			p.open(clean).pub1("2")
			k.got("2", 1).got("1", 1)
		}, nil},
		{"both sent again", func(s *script) {
			k := s.persistent("k", "t")
			p := s.as("p", "n1").open(keep).sends("1", 1).sends("2",
				1).lost()
			p.at("n2").open(keep, present).pub1("1", dup).pub1("2", dup)
			k.got("2", 1).got("1", 1)
		}, one(history.Disorder)},
		{"a member went away", func(s *script) {
			k, v := s.persistent("k", "$share/g/t"), s.transient("v", "$share/g/t")
			s.pub().pub1("1").pub1("2")
			k.got("2", 1)
			v.drop()
			k.got("1", 1)
		}, nil},
		{"a member went away a moment before", func(s *script) {
			k, v := s.persistent("k", "$share/g/t"), s.transient("v", "$share/g/t")
			v.drop()
			s.pub().pub1("1").pub1("2")
			k.got("2", 1).got("1", 1)
		}, nil},
		{"a member went away long before", func(s *script) {
			k, v := s.persistent("k", "$share/g/t"), s.transient("v", "$share/g/t")
			v.drop()
			s.wait(time.Second)
			s.pub().pub1("1").pub1("2")
			k.got("2", 1).got("1", 1)
		}, one(history.Disorder)},
		{"another member had it, and it was sent again", func(s *script) {
			k, v := s.persistent("k", "$share/g/t"), s.persistent("v", "$share/g/t")
			p := s.as("p", "n1").open(keep).sends("1", 1, id(1)).sends("2", 1, id(2))
			v.got("1", 1)
			k.got("2", 1)
			p.drop().open(keep, present).sends("1", 1, dup, id(1)).acked(history.PubAck, id(1))
			k.got("1", 1)
		}, nil},
		{"another member gets it late, and it was sent again", func(s *script) {
			k, v := sentAgainToGroup(s)
			v.got("1", 1)
			k.drained()
		}, nil},
		{"another member leaves it to this one, and it was sent again", func(s *script) {
			k, v := sentAgainToGroup(s)
			v.drop()
			k.got("1", 1)
		}, nil},
		{"no other member had it, and it was sent again", func(s *script) {
			k, _ := sentAgainToGroup(s)
			k.got("1", 1)
		}, one(history.Disorder)},
		{"no member went away", func(s *script) {
			k := s.persistent("k", "$share/g/t")
			s.pub().pub1("1").pub1("2")
			k.got("2", 1).got("1", 1)
		}, one(history.Disorder)},
	}, history.Options{})
}

// sentAgainToGroup lets a member of a group get message 2, and then message 1, which its publisher
// has sent again.
func sentAgainToGroup(s *script) (member, other *actor) {
	member, other = s.persistent("k", "$share/g/t"), s.persistent("v", "$share/g/t")
	p := s.as("p", "n1").open(keep).sends("1", 1, id(1)).sends("2", 1, id(2))
	member.got("2", 1)
	p.drop().open(keep, present).sends("1", 1, dup, id(1)).acked(history.PubAck, id(1))
	member.got("1", 1)
	return member, other
}

func TestUnknownAndCorrupted(t *testing.T) {
	run(t, []scenario{
		{"never sent", func(s *script) { s.persistent("k", "t").got("m", 1) }, one(history.Unknown)},
		{"sent later", func(s *script) {
			s.persistent("k", "t").got("m", 1)
			s.pub().pub1("m")
		}, one(history.Unknown)},
		{"sent elsewhere", func(s *script) {
			k := s.persistent("k", "+")
			s.pub().pub1("m", to("u"))
			k.got("m", 1)
		}, one(history.Unknown)},
		{"with a higher QoS", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().sends("m", 0)
			k.got("m", 1)
		}, one(history.Unknown)},
		{"with a lower QoS", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub2("m")
			k.got("m", 1)
		}, nil},
		{"empty, sent", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("", empty, retain)
			k.got("", 1, empty)
		}, nil},
		{"empty, never sent", func(s *script) {
			s.persistent("k", "t").got("", 1, empty)
		}, one(history.Unknown)},
		{"corrupt", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.got("m", 1, func(e *history.Event) { e.Corrupt = "flipped" })
		}, one(history.Corrupted)},
	}, history.Options{})
}

func TestWithout(t *testing.T) {
	s := &script{}
	k := s.persistent("k", "t")
	s.pub().pub1("m")
	k.drained()
	require.Len(t, history.Check(s.h, history.Options{}).Violations, 1)
	require.Empty(t, history.Check(s.h,
		history.Options{Without: one(history.MessageLost)}).Violations)
}

// A summary says that there was something to check.
func TestSummary(t *testing.T) {
	s := &script{}
	k := s.persistent("k", "#")
	p := s.pub().pub1("1", retain)
	s.as("w", "n2").open(clean, willOf("w", 0)).drop()
	p.pub2("2")
	k.got("1", 1).got2("2", id(2)).got("w", 1, to("will"), id(3))
	s.as("r", "n2").open(clean).sub("t", 1).got("1", 1, retain).drained()
	s.wait(time.Minute)
	k.drained()
	r := history.Check(s.h, history.Options{})
	require.Empty(t, r.Violations)
	require.Equal(t, history.Summary{
		Connections: 4, Sessions: 4, Messages: 3, Acknowledged: 2, Deliveries: 4, MustArrive: 2,
		WillsDue: 1, RetainedRead: 2,
	}, r.Summary)
}
