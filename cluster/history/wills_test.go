package history_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/history"
)

func TestWills(t *testing.T) {
	const more = 40 * time.Second
	run(t, []scenario{
		{"published", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(clean, willOf("w", 0)).drop()
			s.wait(more)
			k.got("w", 1, to("will")).drained()
		}, nil},
		{"not published", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(clean, willOf("w", 0)).drop()
			s.wait(more)
			k.drained()
		}, one(history.WillLost)},
		{"not published, its node was killed", func(s *script) {
			k := s.persistent("k", "will")
			w := s.as("w", "n2").open(clean, willOf("w", 0))
			s.fault(history.FaultKill, "n2")
			w.lost()
			s.wait(more)
			k.drained()
		}, one(history.WillLost)},
		{"not published, all data was lost while it connected", func(s *script) {
			k := s.persistent("k", "will")
			w, ack := s.as("w", "n2").begin(clean, willOf("w", 0))
			s.fault(history.FaultLoseAll, "")
			w.add(ack).drop()
			s.wait(more)
			k.drained()
		}, nil},
		{"not published, all data was lost after its CONNACK", func(s *script) {
			k := s.persistent("k", "will")
			w := s.as("w", "n2").open(clean, willOf("w", 0))
			s.fault(history.FaultLoseAll, "")
			w.drop()
			s.wait(more)
			k.drained()
		}, one(history.WillLost)},
		{"not published yet", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(keep, willOf("w", 60)).drop()
			s.wait(more)
			k.drained()
		}, nil},
		{"not published after its delay", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(keep, willOf("w", 60)).drop()
			s.wait(2 * more)
			s.wait(more)
			k.drained()
		}, one(history.WillLost)},
		{"not accepted for certain", func(s *script) {
			k := s.persistent("k", "will")
			w, _ := s.as("w", "n2").begin(clean, willOf("w", 0))
			w.drop()
			s.wait(more)
			k.drained()
		}, nil},
		{"taken back", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(clean, willOf("w", 0)).bye().lost()
			s.wait(more)
			k.drained()
		}, nil},
		{"published though taken back", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(clean, willOf("w", 0)).bye().lost()
			k.got("w", 1, to("will"))
		}, one(history.WillVoid)},
		{"taken back, maybe in vain", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(clean, willOf("w", 0)).bye().drop()
			k.got("w", 1, to("will"))
		}, nil},
		{"taken back in a fault", func(s *script) {
			k := s.persistent("k", "will")
			w := s.as("w", "n2").open(clean, willOf("w", 0))
			s.fault("partition", "n2")
			w.bye()
			s.wait(time.Second) // the node could not tell the others
			w.lost()
			k.got("w", 1, to("will"))
		}, nil},
		{"void by return", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(keep, willOf("w", 60)).drop().open(keep, present)
			s.wait(2 * more)
			s.wait(more)
			k.drained()
		}, nil},
		{"published after the return", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(keep, willOf("w", 60)).drop().open(keep, present)
			k.got("w", 1, to("will"))
		}, one(history.WillVoid)},
		{"published, and the return was late", func(s *script) {
			k := s.persistent("k", "will")
			w := s.as("w", "n2").open(keep, willOf("w", 10))
			s.wait(11 * time.Second) // the connection may have been gone since its CONNECT
			w.drop().open(keep, present)
			k.got("w", 1, to("will"))
		}, nil},
		{"published, and the session was over", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(keep, willOf("w", 60)).drop().open(clean, keep)
			k.got("w", 1, to("will"))
		}, nil},
		{"again after all nodes have lost their data", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(clean, willOf("w", 0)).drop()
			k.got("w", 1, to("will"))
			s.fault(history.FaultLoseAll, "")
			k.got("w", 1, to("will"), id(2))
		}, nil},
		{"twice after all nodes have lost their data", func(s *script) {
			k := s.persistent("k", "will")
			w := s.as("w", "n2").open(clean, willOf("w", 0))
			s.fault(history.FaultLoseAll, "")
			w.lost()
			k.got("w", 1, to("will")).got("w", 1, to("will"), id(2))
		}, one(history.WillTwice)},
		{"twice", func(s *script) {
			k := s.persistent("k", "will")
			s.as("w", "n2").open(clean, willOf("w", 0)).drop()
			k.got("w", 1, to("will")).got("w", 1, to("will"), id(2))
		}, one(history.WillTwice)},
	}, history.Options{})
}

// [MQTT-3.1.3-9]: only a return within the delay cancels a will.
func TestDelayedWillAndReturn(t *testing.T) {
	const late = 41 * time.Second
	returns := func(meanwhile func(*script)) func(*script) {
		return func(s *script) {
			k := s.persistent("k", "will")
			w := s.as("w", "n2").open(keep, willOf("w", 10)).drop()
			meanwhile(s)
			w.open(keep, present)
			s.wait(late)
			k.drained()
		}
	}
	outage := func(before, lasts, after time.Duration) func(*script) {
		return returns(func(s *script) {
			s.wait(before)
			s.fault("partition", "n2")
			s.wait(lasts)
			s.calm()
			s.wait(after)
		})
	}
	run(t, []scenario{
		{"late", returns(func(s *script) { s.wait(late) }), one(history.WillLost)},
		{"the broker may have noticed late", returns(func(s *script) { s.wait(late / 2) }), nil},
		{"soon after a long outage", outage(0, 2*late, time.Second), nil},
		{"long after an outage", outage(0, time.Second, late), one(history.WillLost)},
		{"the delay was over before an outage", outage(late, late, 0), one(history.WillLost)},
		{"an earlier CONNECT may have arrived late", func(s *script) {
			k := s.persistent("k", "will")
			w, _ := s.as("w", "n1").begin(keep)
			w.drop().at("n2").open(keep, willOf("w", 10)).lost()
			s.wait(late)
			k.drained()
		}, nil},
	}, history.Options{})
}

func TestAwaitsWills(t *testing.T) {
	s := new(script)
	k := s.persistent("k", "will")
	w := s.as("w", "n2").open(keep, willOf("w", 5))
	s.as("polite", "n2").open(clean, willOf("polite", 0)).bye().lost()
	s.as("back", "n2").open(keep, willOf("back", 5)).drop().open(keep, present)
	require.False(t, history.AwaitsWills(s.h))
	w.drop()
	require.True(t, history.AwaitsWills(s.h))
	k.got("w", 1, to("will"))
	require.False(t, history.AwaitsWills(s.h))
}

// [MQTT-3.1.2-10]: a fault excuses a will after a DISCONNECT only if it concerns the client's node.
func TestWillAfterDisconnect(t *testing.T) {
	type step = func(*script)
	nothing := func(*script) {}
	fault := func(what, node string) step { return func(s *script) { s.fault(what, node) } }
	comes := func(before, meanwhile, after step) step {
		return func(s *script) {
			k := s.persistent("k", "will")
			w := s.as("w", "n2").open(clean, willOf("w", 0))
			before(s)
			w.bye()
			meanwhile(s)
			w.lost()
			after(s)
			k.got("w", 1, to("will"))
		}
	}
	other, own := fault(history.FaultKill, "n3"), fault(history.FaultKill, "n2")
	loseAll := fault(history.FaultLoseAll, "")
	cut := func(node string, lasts time.Duration) step {
		return func(s *script) {
			s.fault(history.FaultPartition, node)
			s.wait(lasts)
		}
	}
	cancelled := one(history.WillVoid)
	run(t, []scenario{
		{"another node was killed before", comes(other, nothing, nothing), cancelled},
		{"another node is killed meanwhile", comes(nothing, other, nothing), cancelled},
		{"its node is killed meanwhile", comes(nothing, own, nothing), nil},
		{"its node is killed when the others know", comes(other, nothing, own), cancelled},
		{"its node is stopping", comes(fault(history.FaultStop, "n2"), nothing, nothing), nil},
		{"its node closes all connections", comes(other, func(s *script) {
			s.as("x", "n2").open(clean).lost()
		}, nothing), nil},
		{"its node closes all other connections first", comes(other, func(s *script) {
			s.as("x", "n2").open(clean).lost()
			s.wait(400 * time.Millisecond)
		}, nothing), nil},
		{"its node had closed another connection earlier", comes(func(s *script) {
			other(s)
			s.as("x", "n2").open(clean).lost()
			s.wait(400 * time.Millisecond)
		}, nothing, nothing), cancelled},
		{"its node is cut off for long", comes(cut("n2", time.Second), nothing, nothing), nil},
		{"its node is cut off again and again", comes(func(s *script) {
			s.fault(history.FaultFlaky, "n2")
			s.wait(time.Second)
		}, nothing, nothing), nil},
		{"its node has just been cut off", comes(cut("n2", 0), nothing, nothing), cancelled},
		{"another node has been cut off", comes(cut("n3", time.Second), nothing, nothing), cancelled},
		{"its node was cut off earlier", comes(func(s *script) {
			cut("n2", time.Second)(s)
			s.fault(history.FaultHeal, "")
		}, nothing, nothing), cancelled},
		{"all nodes lose their data soon", comes(nothing, nothing, loseAll), nil},
		{"all nodes lose their data much later", comes(other, nothing, func(s *script) {
			s.wait(time.Minute)
			loseAll(s)
		}), cancelled},
	}, history.Options{})
}

// [MQTT-3.1.2-7]
func TestWillOfAConnectThatWasNotAccepted(t *testing.T) {
	comes := func(answered bool, fault string) func(*script) {
		return func(s *script) {
			k := s.persistent("k", "will")
			w, ack := s.as("w", "n2").begin(clean, willOf("w", 0))
			ack.Code = 0x88
			if answered {
				w.add(ack)
			}
			w.lost()
			s.fault(fault, "n2")
			k.got("w", 1, to("will"))
		}
	}
	run(t, []scenario{
		{"refused", comes(true, history.FaultKill), one(history.WillVoid)},
		{"refused just before all data is lost", comes(true, history.FaultLoseAll), nil},
		{"not answered", comes(false, history.FaultKill), nil},
	}, history.Options{})
}

func TestOldWillIsNotRepeatedAfterTheLossOfAllData(t *testing.T) {
	run(t, []scenario{{"a minute later", func(s *script) {
		k := s.persistent("k", "will")
		s.as("w", "n2").open(clean, willOf("w", 0)).drop()
		k.got("w", 1, to("will"))
		s.wait(time.Minute)
		s.fault(history.FaultLoseAll, "")
		k.got("w", 1, to("will"), id(2))
	}, one(history.WillTwice)}}, history.Options{})
}

// [MQTT-3.1.2-8]
func TestWillEarly(t *testing.T) {
	comes := func(delay uint32, before, after func(*script, *actor)) func(*script) {
		return func(s *script) {
			k := s.persistent("k", "will")
			w := s.as("w", "n2").open(keep, willOf("w", delay))
			before(s, w)
			k.got("w", 1, to("will"))
			after(s, w)
		}
	}
	nothing := func(*script, *actor) {}
	gone := func(d time.Duration) func(*script, *actor) {
		return func(s *script, w *actor) { w.drop(); s.wait(d) }
	}
	wrongClock := func(s *script, w *actor) {
		s.fault(history.FaultClock, "n2")
		s.fault(history.FaultKill, "n2")
		w.lost()
	}
	early := one(history.WillEarly)
	run(t, []scenario{
		{"the client notices later", comes(0, nothing, gone(0)), nil},
		{"the client is answered later", comes(0, nothing, func(_ *script, w *actor) {
			w.ping()
		}), early},
		{"within the delay", comes(10, gone(9*time.Second), nothing), early},
		{"after the delay", comes(10, gone(10*time.Second), nothing), nil},
		{"all data is lost just after the CONNECT", comes(10, func(s *script, w *actor) {
			s.fault(history.FaultLoseAll, "")
			w.lost()
		}, nothing), nil},
		{"all nodes stop with a wrong clock", comes(10, wrongClock, nothing), nil},
		{"one node stops with a wrong clock", comes(10, func(s *script, w *actor) {
			other := s.pub()
			wrongClock(s, w)
			other.ping()
		}, nothing), early},
		{"the session has ended", comes(10, func(_ *script, w *actor) {
			w.drop().begin(clean)
		}, nothing), nil},
	}, history.Options{})
}

func TestWillOfASingleBrokerWhoseStoreFails(t *testing.T) {
	check := func(o history.Options, fault string, isKilled bool) history.Report {
		s := &script{}
		k := s.persistent("k", "#")
		w := s.as("w", "n1").open(clean, willOf("gone", 0))
		s.fault(fault, "n1")
		w.drop()
		w.open(clean)
		if isKilled {
			s.fault(history.FaultKill, "n1")
		}
		s.calm()
		s.wait(time.Minute)
		k.drained()
		return history.Check(s.h, o)
	}
	single := history.Options{SingleBroker: true}
	accepted := check(single, "full-disk", true)
	require.Empty(t, accepted.Violations)
	require.Contains(t, accepted.Summary.String(), "will-while-store-fails 1")
	for _, r := range []history.Report{
		check(history.Options{}, "full-disk", true), check(single, "pause", true),
		check(single, "full-disk", false),
	} {
		require.Equal(t, one(history.WillLost), rulesOf(r))
	}
}
