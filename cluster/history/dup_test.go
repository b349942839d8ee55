package history_test

import (
	"testing"
	"time"

	"github.com/shoalmq/shoal/cluster/history"
)

// A node can serve clients before it has learned that another one was lost. Until then, it sends
// messages to the lost node, and later to the successors, with DUP.
func TestDupJustAfterAFault(t *testing.T) {
	publishAfter := func(fault bool, calm time.Duration, qos int) func(*script) {
		return func(s *script) {
			k := s.persistent("k", "t").drop()
			if fault {
				s.fault("kill", "n2")
			}
			k = k.open(keep, present)
			s.calm()
			s.wait(calm)
			if qos == 1 {
				s.pub().pub1("m")
			} else {
				s.pub().pub2("m")
			}
			k.got("m", qos, dup)
		}
	}
	run(t, []scenario{
		{"a node may not know of the loss", publishAfter(true, 900*time.Millisecond, 1), nil},
		{"all nodes know of it", publishAfter(true, time.Second, 1), one(history.DupFlag)},
		{"there was no fault", publishAfter(false, 0, 1), one(history.DupFlag)},
		{"the fault comes later", func(s *script) {
			publishAfter(false, 0, 1)(s)
			s.fault("kill", "n2")
		}, one(history.DupFlag)},
		{"only the last fault is recent", func(s *script) {
			s.fault("kill", "n3")
			s.calm()
			s.wait(time.Minute)
			publishAfter(true, 0, 1)(s)
		}, nil},
		{"QoS 2", publishAfter(true, 0, 2), one(history.DupFlag)},
	}, history.Options{})
}
