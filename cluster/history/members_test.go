package history_test

import (
	"testing"
	"time"

	"github.com/shoalmq/shoal/cluster/history"
)

const group = "$share/g/t"

// What a group does when a member leaves is wrong if none does, whatever the faults are.
func TestOnlyAMemberThatLeavesExcusesAGroup(t *testing.T) {
	type step func(*script, *actor)
	nothing := func(*script, *actor) {}
	fault := func(s *script, _ *actor) { s.fault("partition", "n1") }
	later := func(s *script, a *actor) { s.wait(5 * time.Second); a.lost() }
	away := func(s *script, a *actor) { a.drop(); s.wait(5 * time.Second) }
	all := func(steps ...step) step {
		return func(s *script, a *actor) {
			for _, step := range steps {
				step(s, a)
			}
		}
	}
	ping := func(_ *script, a *actor) { a.ping() }
	calm := func(s *script, _ *actor) { s.calm(); s.wait(2 * time.Second) }
	symptoms := map[history.Rule]func(b, c *actor){
		history.Disorder:    func(b, _ *actor) { b.got("n", 1).got("m", 1) },
		history.DupFlag:     func(b, _ *actor) { b.got("m", 1, dup) },
		history.SharedTwice: func(b, c *actor) { b.got("m", 1); c.got("m", 1) },
	}
	var list []scenario
	for name, tc := range map[string]struct {
		before, after step
		excused       bool
	}{
		"a fault":                                 {fault, nothing, false},
		"a member is lost later":                  {nothing, later, false},
		"a fault that a member notices later":     {fault, later, true},
		"a fault in which the member is answered": {fault, all(ping, later), false},
		"a member left before":                    {away, nothing, false},
		"a member left before, in a fault":        {all(fault, away), nothing, true},
		"a member left in a fault that is over":   {all(fault, away, calm), nothing, false},
	} {
		for rule, symptom := range symptoms {
			want := one(rule)
			if tc.excused {
				want = nil
			}
			list = append(list, scenario{name + "/" + string(rule), func(s *script) {
				a, b, c := s.persistent("a", group), s.persistent("b", group), s.persistent("c", group)
				tc.before(s, a)
				s.pub().pub1("m").pub1("n")
				symptom(b, c)
				tc.after(s, a)
			}, want})
		}
	}
	run(t, list, history.Options{})
}

func TestGroupNeverGetsQoS0Twice(t *testing.T) {
	run(t, []scenario{{"the first member leaves", func(s *script) {
		a, b := s.persistent("a", group), s.persistent("b", group)
		s.pub().sends("m", 0)
		a.got("m", 0).drop()
		b.got("m", 0)
	}, one(history.SharedTwice)}}, history.Options{})
}

func TestDUPForAGroupAfterARepetition(t *testing.T) {
	repeats := func(meanwhile func(*script), qos int) func(*script) {
		return func(s *script) {
			a := s.persistent("a", group)
			p := s.as("p", "n2").open(keep).sends("m", 2)
			meanwhile(s)
			p.lost().open(keep, present).sends("m", 2, dup, id(1))
			a.got("m", qos, dup)
		}
	}
	kill := func(s *script) { s.fault(history.FaultKill, "n2") }
	run(t, []scenario{
		{"a node was lost", repeats(kill, 1), nil},
		{"no node was lost", repeats(func(*script) {}, 1), one(history.DupFlag)},
		{"QoS 2", repeats(kill, 2), one(history.DupFlag)},
	}, history.Options{})
}
