package history_test

import (
	"testing"

	"github.com/shoalmq/shoal/cluster/history"
)

// A client reads its old connection and its new one in any order.
func TestOrderOfQoS0OnTwoConnections(t *testing.T) {
	reads := func(onNew, onOld string) func(*script) {
		return func(s *script) {
			k := s.persistent("k", "t")
			s.pub().sends("m", 0).sends("n", 0)
			k.open(keep, present).got(onNew, 0)
			k.got(onOld, 0)
		}
	}
	run(t, []scenario{
		{"the old one has the earlier message", reads("n", "m"), nil},
		{"the old one has the later message", reads("m", "n"), one(history.Disorder)},
		{"both have the same message", reads("m", "m"), one(history.AtMostOnce)},
	}, history.Options{})
}

// A session that is never drained must not miss a message before one that it has got.
func TestGapInAStream(t *testing.T) {
	gets := func(names ...string) func(*script) {
		return func(s *script) {
			v := s.transient("v", "t")
			s.pub().pub1("1").pub1("2").pub1("3")
			for _, name := range names {
				v.got(name, 1)
			}
			v.drop()
		}
	}
	run(t, []scenario{
		{"the last one is missing", gets("1", "2"), nil},
		{"an earlier one is missing", gets("1", "3"), one(history.MessageLost)},
	}, history.Options{})
}

// The first PUBLISH was on its way to another member when the node of the publisher was lost.
func TestOrderInAGroupAfterARepetition(t *testing.T) {
	repeats := func(filter string) func(*script) {
		return func(s *script) {
			k := s.persistent("k", filter)
			p := s.as("p", "n2").open(keep).sends("m", 2).sends("n", 2)
			k.got2("n")
			s.fault(history.FaultKill, "n2")
			p.lost().at("n1").open(keep, present).sends("m", 2, dup, id(1))
			k.got2("m")
		}
	}
	run(t, []scenario{
		{"a group", repeats(group), nil},
		{"no group", repeats("t"), one(history.Disorder)},
	}, history.Options{})
}

func TestOlderMessageAfterARetainedOne(t *testing.T) {
	gets := func(retained, live string) func(*script) {
		return func(s *script) {
			s.pub().sends("1", 0, retain).sends("2", 0, retain)
			s.transient("v", "t").got(retained, 0, retain).got(live, 0).drop()
		}
	}
	run(t, []scenario{
		{"a newer one", gets("1", "2"), nil},
		{"an older one", gets("2", "1"), one(history.Disorder)},
	}, history.Options{})
}

func TestRetainedMessageAfterItsReplacement(t *testing.T) {
	gets := func(live, retained string) func(*script) {
		return func(s *script) {
			v := s.transient("v", "t")
			s.pub().sends("1", 0, retain).sends("2", 0, retain)
			v.got(live, 0).got(retained, 0, retain).drop()
		}
	}
	run(t, []scenario{
		{"a newer one", gets("1", "2"), nil},
		{"an older one", gets("2", "1"), one(history.RetainedStale)},
	}, history.Options{})
}
