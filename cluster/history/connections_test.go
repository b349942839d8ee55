package history_test

import (
	"testing"
	"time"

	"github.com/shoalmq/shoal/cluster/history"
)

func TestOneConnection(t *testing.T) {
	run(t, []scenario{
		{"taken over", func(s *script) {
			a := s.persistent("k", "t").ping()
			b := a.at("n2").open(keep, present)
			a.add(history.Event{Kind: history.Disconnected, Code: 0x8E}).lost()
			b.ping()
		}, nil},
		{"the old one is answered", func(s *script) {
			a := s.persistent("k", "t")
			a.at("n2").open(keep, present)
			a.ping()
		}, one(history.TwoConnections)},
		{"the old one was asked before", func(s *script) {
			a := s.persistent("k", "t").add(history.Event{Kind: history.Ping})
			a.at("n2").open(keep, present)
			a.add(history.Event{Kind: history.Pong})
		}, nil},
		{"the old one acknowledges", func(s *script) {
			a := s.persistent("k", "t")
			a.at("n2").open(keep, present)
			a.pub1("m")
		}, one(history.StaleOwner)},
		{"the old one refuses", func(s *script) {
			a := s.persistent("k", "t")
			a.at("n2").open(keep, present)
			a.sends("m", 1).acked(history.PubAck, code(0x88))
		}, nil},
		{"the old one gets a new message", func(s *script) {
			a := s.persistent("k", "t")
			a.at("n2").open(keep, present)
			s.pub().pub1("m")
			a.got("m", 1)
		}, one(history.TwoConnections)},
		{"the old one gets an old message", func(s *script) {
			a := s.persistent("k", "t")
			s.pub().pub1("m")
			a.at("n2").open(keep, present)
			a.got("m", 1)
		}, nil},
		{"the new one was refused", func(s *script) {
			a := s.persistent("k", "t")
			b, ack := a.at("n2").begin(keep)
			ack.Code = 0x89
			b.add(ack)
			a.ping()
		}, nil},
		{"nobody knows which is older", func(s *script) {
			a, ackA := s.as("k", "n1").begin(keep)
			b, ackB := s.as("k", "n2").begin(keep)
			a.add(ackA)
			b.add(ackB)
			a.ping()
		}, nil},
	}, history.Options{})
}

func TestNotSubscribed(t *testing.T) {
	run(t, []scenario{
		{"never subscribed", func(s *script) {
			k := s.persistent("k", "u")
			s.pub().pub1("m")
			k.got("m", 1)
		}, one(history.NotSubscribed)},
		{"subscribed without an answer", func(s *script) {
			k := s.as("k", "n1").open().asks("t", 1)
			s.pub().pub1("m")
			k.got("m", 1)
		}, nil},
		{"after UNSUBACK", func(s *script) {
			k := s.persistent("k", "t").unsub("t")
			s.pub().pub1("m")
			k.got("m", 1)
		}, one(history.NotSubscribed)},
		{"sent before UNSUBACK", func(s *script) {
			k := s.persistent("k", "t")
			s.pub().pub1("m")
			k.unsub("t").got("m", 1)
		}, nil},
		{"another filter is left", func(s *script) {
			k := s.persistent("k", "t").sub("+", 1).unsub("t")
			s.pub().pub1("m")
			k.got("m", 1)
		}, nil},
		{"subscribed again", func(s *script) {
			k := s.persistent("k", "t").unsub("t").sub("t", 1)
			s.pub().pub1("m")
			k.got("m", 1)
		}, nil},
		{"subscribed again, and left", func(s *script) {
			k := s.persistent("k", "t").sub("t", 1).unsub("t")
			s.pub().pub1("m")
			k.got("m", 1)
		}, one(history.NotSubscribed)},
		{"in the session before", func(s *script) {
			k := s.persistent("k", "t").drop().open(clean)
			s.pub().pub1("m")
			k.got("m", 1)
		}, one(history.NotSubscribed)},
	}, history.Options{})
}

func TestUnasked(t *testing.T) {
	run(t, []scenario{
		{"nothing is open", func(s *script) {
			s.pub().acked(history.PubAck, id(7))
		}, one(history.Unasked)},
		{"answered twice", func(s *script) {
			s.pub().pub1("m").acked(history.PubAck)
		}, one(history.Unasked)},
		{"the wrong answer", func(s *script) {
			s.pub().sends("m", 2).acked(history.PubAck)
		}, one(history.Unasked)},
		{"PUBREL of a connection before", func(s *script) {
			p := s.as("p", "n1").open(keep).sends("m", 2).acked(history.PubRec).drop().open(keep,
				present)
			p.add(history.Event{
				Kind:     history.PubRel,
				PacketID: 1,
			}).add(history.Event{Kind: history.PubComp, PacketID: 1})
		}, nil},
		{"all of them", func(s *script) {
			s.transient("v", "t").unsub("t").pub1("m").pub2("n")
		}, nil},
	}, history.Options{})
}

func TestSessionPresent(t *testing.T) {
	run(t, []scenario{
		{"1 after Clean Start", func(s *script) {
			s.persistent("k", "t").drop().open(clean, keep, present)
		}, one(history.SessionPresentWrong)},
		{"1 from nothing", func(s *script) {
			s.as("k", "n1").open(keep, present)
		}, one(history.SessionPresentWrong)},
		{"1 after a connection that nobody saw accepted", func(s *script) {
			k, _ := s.as("k", "n1").begin(keep)
			k.lost().open(keep, present)
		}, nil},
		{"1 after sessions that end with their connection", func(s *script) {
			s.as("k", "n1").open().drop().open(present)
		}, one(history.SessionPresentWrong)},
		{"0 and it must be there", func(s *script) {
			s.persistent("k", "t").drop().at("n2").open(keep)
		}, one(history.SessionPresentWrong)},
		{"0 in a takeover", func(s *script) {
			s.persistent("k", "t").at("n2").open(keep)
		}, one(history.SessionPresentWrong)},
		{"0 after it may have expired", func(s *script) {
			k := s.persistent("k", "t").drop()
			s.wait(601 * time.Second)
			k.open(keep)
		}, nil},
		{"0 after DISCONNECT with expiry 0", func(s *script) {
			zero := uint32(0)
			s.persistent("k", "t").add(history.Event{
				Kind:          history.Disconnect,
				SessionExpiry: &zero,
			}).lost().open(keep)
		}, nil},
		{"0 after a connection with expiry 0 that nobody saw accepted", func(s *script) {
			k, _ := s.persistent("k", "t").drop().begin()
			k.lost().open(keep)
		}, nil},
		{"0 after Clean Start that nobody saw accepted", func(s *script) {
			k, _ := s.persistent("k", "t").drop().begin(clean, keep)
			k.lost().open(keep)
		}, nil},
		{"0 after the server shortened it", func(s *script) {
			short := uint32(1)
			k := s.as("k", "n1").open(keep, func(_, a *history.Event) {
				a.SessionExpiry = &short
			}).drop()
			s.wait(2 * time.Second)
			k.open(keep)
		}, nil},
	}, history.Options{})
}
