package history_test

import (
	"testing"
	"time"

	"github.com/shoalmq/shoal/cluster/history"
)

func TestMessageLost(t *testing.T) {
	run(t, []scenario{
		{"arrives", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.got("m", 1).drained()
		}, nil},
		{"QoS 1 is lost", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.drained()
		}, one(history.MessageLost)},
		{"QoS 2 is lost", func(s *script) {
			k := s.persistent("k", "+")
			s.pub().pub2("m")
			k.drained()
		}, one(history.MessageLost)},
		{"lost for a session of one connection", func(s *script) {
			k := s.transient("v", "t")
			s.pub().pub1("m")
			k.drained()
		}, one(history.MessageLost)},
		{"lost while the client is away", func(s *script) {
			k := s.persistent("k", "t").drop()
			s.pub().pub1("m")
			k.open(keep, present).drained()
		}, one(history.MessageLost)},
		{"not acknowledged", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().sends("m", 1)
			k.drained()
		}, nil},
		{"refused", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().sends("m", 1).acked(history.PubAck, code(0x97))
			k.drained()
		}, nil},
		{"acknowledged at the second try", func(s *script) {
			k := s.persistent("k", "t")
			p := s.pub().sends("m", 1).drop()
			p.open(clean).pub1("m", dup)
			k.drained()
		}, one(history.MessageLost)},
		{"QoS 0", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().sends("m", 0)
			k.drained()
		}, nil},
		{"subscribed with QoS 0", func(s *script) {
			k := s.as("k", "n1").open(keep).sub("t", 0)
			s.pub().pub1("m")
			k.drained()
		}, nil},
		{"not drained", func(s *script) { s.persistent("k", "t"); s.pub().pub1("m") }, nil},
		{"drained before the acknowledgement", func(s *script) {
			k := s.persistent("k", "t")
			p := s.pub().sends("m", 1)
			k.drained()
			p.acked(history.PubAck)
		}, nil},
		{"accepted before the client asked", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.ping().answered()
		}, one(history.MessageLost)},
		{"accepted between the question and its answer", func(s *script) {
			k := s.persistent("k", "t")
			p := s.pub().sends("m", 1)
			k.add(history.Event{Kind: history.Ping})
			p.acked(history.PubAck)
			k.add(history.Event{Kind: history.Pong}).answered()
		}, nil},
		{"subscribed after the sending", func(s *script) {
			k := s.as("k", "n1").open(keep)
			p := s.pub().sends("m", 1)
			k.sub("t", 1)
			p.acked(history.PubAck)
			k.drained()
		}, nil},
		{"subscription unanswered", func(s *script) {
			k := s.as("k", "n1").open(keep).asks("t", 1)
			s.pub().pub1("m")
			k.drained()
		}, nil},
		{"subscription refused", func(s *script) {
			k := s.as("k", "n1").open(keep).asks("t",
				1).add(history.Event{Kind: history.SubAck, PacketID: 1, Codes: []int{0x87}})
			s.pub().pub1("m")
			k.drained()
		}, nil},
		{"unsubscribed later", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.unsub("t").drained()
		}, nil},
		{"session ended and another began", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.drop().open(clean, keep).drained()
		}, nil},
		{"Clean Start without an answer", func(s *script) {
			k := s.persistent("k", "t").drop()
			s.pub().pub1("m")
			b, _ := k.begin(clean, keep)
			b.lost().open(keep, present).drained()
		}, nil},
		{"session may have expired", func(s *script) {
			k := s.persistent("k", "t").drop()
			s.pub().pub1("m")
			s.wait(601 * time.Second)
			k.open(keep).sub("t", 1).drained()
		}, nil},
		{"expires", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m", func(e *history.Event) { e.Expires = true })
			k.drained()
		}, nil},
		{"own message and No Local", func(s *script) {
			k := s.as("k", "n1").open(keep)
			k.id++
			k.add(history.Event{
				Kind: history.Subscribe, PacketID: k.id,
				Subscriptions: []history.Subscription{{TopicFilter: "t", QoS: 1, NoLocal: true}},
			})
			k.add(history.Event{Kind: history.SubAck, PacketID: k.id, Codes: []int{1}})
			k.pub1("m").drained()
		}, nil},
		{"two connections are set up at once", func(s *script) {
			a, _ := s.as("k", "n1").begin(keep)
			b, ack := s.as("k", "n2").begin(keep)
			b.add(ack).sub("t", 1)
			a.lost()
			s.pub().pub1("m")
			b.drained()
		}, nil},
	}, history.Options{})
}

func TestExcuseLostNodes(t *testing.T) {
	lost := func(s *script) {
		k := s.persistent("k", "t")
		s.pub().pub1("m")
		s.fault(history.FaultKill, "n1")
		k.lost().at("n2").open(keep).sub("t", 1).drained()
	}
	elsewhere := func(s *script) {
		k := s.persistent("k", "t").drop().at("n2").open(keep, present)
		s.pub().pub1("m")
		s.fault(history.FaultKill, "n1")
		k.drained()
	}
	member := func(s *script) {
		v := s.transient("v", "$share/g/t")
		k := s.as("k", "n2").open(keep).sub("$share/g/t", 1)
		s.as("pub", "n2").open(clean).pub1("m")
		s.fault(history.FaultKill, "n1")
		v.lost()
		k.drained()
	}
	run(t, []scenario{
		{"session of the lost node", lost, nil},
		{"session of another node", elsewhere, one(history.MessageLost)},
		{"member of a group", member, nil},
	}, history.Options{ExcuseLostNodes: true})
	run(t, []scenario{
		{"session of the lost node is not excused", lost, one(history.SessionPresentWrong)},
		{"member of a group is not excused", member, one(history.SharedLost)},
	}, history.Options{})
}

func TestExactlyOnce(t *testing.T) {
	run(t, []scenario{
		{"once", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub2("m")
			k.got2("m").drained()
		}, nil},
		{"twice", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub2("m")
			k.got2("m").got2("m", id(2))
		}, one(history.ExactlyOnce)},
		{"twice, over a move", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub2("m")
			k.got2("m").drop().at("n2").open(keep, present).got2("m", dup)
		}, one(history.ExactlyOnce)},
		{"repeated before PUBREL", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub2("m")
			k.got("m", 2).drop().at("n2").open(keep, present).got("m", 2, dup).released(1)
		}, nil},
		{"repeated before PUBREL on the same connection", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub2("m")
			k.got("m", 2).got("m", 2, dup).released(1)
		}, one(history.Repeated)},
		{"a new exchange of the publisher", func(s *script) {
			k := s.persistent("k", "t")
			p := s.pub().sends("m", 2).drop()
			p.open(clean).pub2("m", id(1))
			k.got2("m").got2("m", id(2))
		}, nil},
		{"the same exchange of the publisher", func(s *script) {
			k := s.persistent("k", "t")
			p := s.as("p", "n1").open(keep).sends("m", 2).drop()
			p.open(keep, present).sends("m", 2, dup, id(1)).acked(history.PubRec)
			k.got2("m").drop().open(keep, present).got2("m", id(2))
		}, one(history.ExactlyOnce)},
		{"the same exchange after all nodes have lost their data", func(s *script) {
			k := s.persistent("k", "t")
			p := s.as("p", "n1").open(keep).sends("m", 2)
			k.got2("m")
			s.fault(history.FaultLoseAll, "")
			p.lost().open(keep, present).sends("m", 2, dup, id(1)).acked(history.PubRec)
			k.lost().open(keep, present).got2("m", id(2))
		}, nil},
		{"the same exchange, begun after all nodes had lost their data", func(s *script) {
			s.fault(history.FaultLoseAll, "")
			k := s.persistent("k", "t")
			p := s.as("p", "n1").open(keep).sends("m", 2).drop()
			p.open(keep, present).sends("m", 2, dup, id(1)).acked(history.PubRec)
			k.got2("m").drop().open(keep, present).got2("m", id(2))
		}, one(history.ExactlyOnce)},
		{"two filters", func(s *script) {
			k := s.persistent("k", "t").sub("+", 2)
			s.pub().pub2("m")
			k.got2("m").got2("m", id(2))
		}, one(history.ExactlyOnce)},
		{"a filter and a group", func(s *script) {
			k := s.persistent("k", "t").sub("$share/g/t", 2)
			s.pub().pub2("m")
			k.got2("m").got2("m", id(2))
		}, nil},
		{"read late on the connection before", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub2("m")
			k.open(keep, present).got2("m", dup)
			k.got("m", 2)
		}, nil},
		{"with another identifier on the connection before", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub2("m")
			k.open(keep, present).got2("m", dup)
			k.got("m", 2, id(2))
		}, one(history.ExactlyOnce)},
		{"in another session", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub2("m")
			k.got2("m").drop().open(clean).sub("t", 2).got2("m")
		}, nil},
	}, history.Options{})
}

func TestRepeated(t *testing.T) {
	run(t, []scenario{
		{"twice on one connection", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.got("m", 1).got("m", 1, id(2))
		}, one(history.Repeated)},
		{"again with DUP", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.got("m", 1).drop().open(keep, present).got("m", 1, dup)
		}, nil},
		{"again without DUP", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.got("m", 1).drop().open(keep, present).got("m", 1)
		}, one(history.Repeated)},
		{"again without DUP after a node was killed", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.got("m", 1)
			s.fault(history.FaultKill, "n1")
			k.lost().at("n2").open(keep, present).got("m", 1)
		}, one(history.Repeated)},
		{"again with DUP after a node was killed", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.got("m", 1)
			s.fault(history.FaultKill, "n1")
			k.lost().at("n2").open(keep, present).got("m", 1, dup)
		}, nil},
		{"again without DUP while packets were lost", func(s *script) {
			k := s.persistent("k", "t")
			s.fault(history.FaultPacketLoss, "n1")
			s.pub().pub1("m")
			k.got("m", 1).drop().at("n2").open(keep, present).got("m", 1)
		}, one(history.Repeated)},
		{"again without DUP when packets were lost no more", func(s *script) {
			k := s.persistent("k", "t")
			s.fault(history.FaultPacketLoss, "n1")
			s.calm()
			s.pub().pub1("m")
			k.got("m", 1).drop().at("n2").open(keep, present).got("m", 1)
		}, one(history.Repeated)},
		{"sent twice", func(s *script) {
			k := s.persistent("k", "t")
			p := s.pub().sends("m", 1).drop()
			p.open(clean).pub1("m", dup)
			k.got("m", 1).got("m", 1, id(2))
		}, nil},
	}, history.Options{})
}

func TestAtMostOnce(t *testing.T) {
	run(t, []scenario{
		{"once", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().sends("m", 0)
			k.got("m", 0)
		}, nil},
		{"twice", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().sends("m", 0)
			k.got("m", 0).got("m", 0)
		}, one(history.AtMostOnce)},
		{"twice, over a move", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().sends("m", 0)
			k.got("m", 0).drop().at("n2").open(keep, present).got("m", 0)
		}, one(history.AtMostOnce)},
		{"live and retained", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().sends("m", 0, retain)
			k.got("m", 0).got("m", 0, retain)
		}, nil},
	}, history.Options{})
}

func TestDupFlag(t *testing.T) {
	run(t, []scenario{
		{"nothing can be a repetition", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.got("m", 1, dup)
		}, one(history.DupFlag)},
		{"sent to a connection that nobody saw", func(s *script) {
			k := s.persistent("k", "t").drop()
			s.pub().pub1("m")
			k.open(keep, present).got("m", 1, dup)
		}, nil},
		{"another member may have had it", func(s *script) {
			k, other := s.persistent("k", "$share/g/t"), s.persistent("o", "$share/g/t")
			s.pub().pub1("m")
			other.drop()
			k.got("m", 1, dup)
		}, nil},
		{"the message may have been on its way to a lost node", func(s *script) {
			k := s.persistent("k", "t").drop().open(keep, present)
			s.fault("partition", "n2")
			s.pub().pub1("m")
			k.got("m", 1, dup)
		}, nil},
		{"the message is newer than the connection", func(s *script) {
			k := s.persistent("k", "t").drop().open(keep, present)
			s.pub().pub1("m")
			k.got("m", 1, dup)
		}, one(history.DupFlag)},
	}, history.Options{})
}

func TestPacketIdentifier(t *testing.T) {
	run(t, []scenario{
		{"used for two at once", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub2("m").pub2("n")
			k.got("m", 2).got("n", 2)
		}, one(history.PacketIdentifier)},
		{"used for two in turn", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub2("m").pub2("n")
			k.got2("m").got2("n")
		}, nil},
	}, history.Options{})
}
