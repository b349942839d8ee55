package history_test

import (
	"testing"

	"github.com/shoalmq/shoal/cluster/history"
)

func TestRetained(t *testing.T) {
	reader := func(s *script, node string) *actor {
		return s.as("reader at "+node, node).open(clean).sub("t", 1)
	}
	run(t, []scenario{
		{"the last one", func(s *script) {
			s.pub().pub1("1", retain).pub1("2", retain)
			reader(s, "n1").got("2", 1, retain).drained()
		}, nil},
		{"a replaced one", func(s *script) {
			s.pub().pub1("1", retain).pub1("2", retain)
			reader(s, "n1").got("1", 1, retain).drained()
		}, one(history.RetainedStale)},
		{"a cleared one", func(s *script) {
			s.pub().pub1("1", retain).pub1("", empty, retain)
			reader(s, "n1").got("1", 1, retain).drained()
		}, one(history.RetainedStale)},
		{"one that was sent at the same time", func(s *script) {
			p := s.pub()
			q := s.as("q", "n2").open(clean)
			p.sends("1", 1, retain)
			q.pub1("2", retain)
			p.acked(history.PubAck)
			reader(s, "n1").got("1", 1, retain).drained()
		}, nil},
		{"replaced by one whose exchange began earlier", func(s *script) {
			q := s.as("q", "n2").open(keep).sends("2", 2, retain, id(7)).drop()
			s.pub().pub1("1", retain)
			q.open(keep, present).sends("2", 2, retain, dup, id(7)).acked(history.PubRec, id(7))
			reader(s, "n1").got("1", 1, retain).drained()
		}, nil},
		{"replaced by one of QoS 1 that was sent again", func(s *script) {
			q := s.as("q", "n2").open(keep).sends("2", 1, retain, id(7)).drop()
			s.pub().pub1("1", retain)
			q.open(keep, present).sends("2", 1, retain, dup, id(7)).acked(history.PubAck, id(7))
			reader(s, "n1").got("1", 1, retain).drained()
		}, one(history.RetainedStale)},
		{"one without an answer", func(s *script) {
			s.as("q", "n2").open(clean).sends("1", 1, retain).drop()
			s.pub().pub1("2", retain)
			reader(s, "n1").got("1", 1, retain).drained()
		}, nil},
		{"replaced after the subscription", func(s *script) {
			p := s.pub().pub1("1", retain)
			r := reader(s, "n1")
			p.pub1("2", retain)
			r.got("1", 1, retain).got("2", 1).drained()
		}, nil},
		{"none", func(s *script) {
			s.pub().pub1("1", retain)
			reader(s, "n1").drained()
		}, one(history.RetainedMissing)},
		{"a later one came live before the SUBACK", func(s *script) {
			p := s.pub().pub1("1", retain)
			r := s.as("r", "n1").open(clean).asks("t", 1)
			p.sends("2", 1, retain)
			r.got("2", 1).add(history.Event{
				Kind: history.SubAck, PacketID: r.id,
				Codes: []int{1},
			}).drained()
		}, nil},
		{"one sent before the SUBACK came live after it", func(s *script) {
			p := s.pub().pub1("1", retain)
			r := s.as("r", "n1").open(clean).asks("t", 1)
			p.sends("2", 1, retain)
			r.add(history.Event{Kind: history.SubAck, PacketID: r.id, Codes: []int{1}})
			r.got("2", 1).drained()
		}, nil},
		{"a later one came live after the SUBACK", func(s *script) {
			p := s.pub().pub1("1", retain)
			r := reader(s, "n1")
			p.sends("2", 1, retain)
			r.got("2", 1).drained()
		}, one(history.RetainedMissing)},
		{"none after clearing", func(s *script) {
			s.pub().pub1("1", retain).pub1("", empty, retain)
			reader(s, "n1").drained()
		}, nil},
		{"none, and maybe cleared", func(s *script) {
			s.pub().pub1("1", retain).sends("", 1, empty, retain)
			reader(s, "n1").drained()
		}, nil},
		{"none, and written without an answer", func(s *script) {
			s.pub().sends("1", 1, retain)
			reader(s, "n1").drained()
		}, nil},
		{"none to a second subscription", func(s *script) {
			s.pub().pub1("1", retain)
			k := s.as("k", "n1").open(keep, present)
			k.sub("t", 1).drained()
		}, one(history.SessionPresentWrong)},
		{"an earlier exchange goes on after all nodes have lost their data", func(s *script) {
			p := s.as("p", "n1").open(keep).sends("1", 2, retain)
			s.pub().pub1("2", retain)
			s.fault(history.FaultLoseAll, "")
			p.lost().open(keep, present).sends("1", 2, retain, dup, id(1)).acked(history.PubRec)
			reader(s, "n1").got("2", 1, retain).drained()
		}, nil},
		{"two nodes differ", func(s *script) {
			s.pub().sends("1", 1, retain)
			s.as("q", "n2").open(clean).sends("2", 1, retain)
			s.quiet()
			reader(s, "n1").got("1", 1, retain).drained()
			reader(s, "n2").got("2", 1, retain).drained()
		}, one(history.RetainedDiffers)},
		{"one node has it, and one has nothing", func(s *script) {
			s.pub().sends("1", 1, retain)
			s.quiet()
			reader(s, "n1").got("1", 1, retain).drained()
			reader(s, "n2").drained()
		}, one(history.RetainedDiffers)},
		{"two nodes differ while something is on its way", func(s *script) {
			s.pub().sends("1", 1, retain)
			reader(s, "n1").got("1", 1, retain).drained()
			reader(s, "n2").drained()
		}, nil},
	}, history.Options{})
}

func TestRetainedMessageComesOnceForEachSubscribe(t *testing.T) {
	twice := func(between func(*actor)) func(*script) {
		return func(s *script) {
			s.pub().pub1("1", retain)
			k := s.persistent("k", "t").got("1", 1, retain)
			between(k)
			k.got("1", 1, retain, id(2))
		}
	}
	run(t, []scenario{
		{"one", twice(func(*actor) {}), one(history.Repeated)},
		{"two", twice(func(k *actor) { k.sub("t", 2) }), nil},
	}, history.Options{})
}
