//go:build integration

package comparison

import (
	"bytes"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// linkScenarios are about mobile links, which are slow, stall and break.
func linkScenarios() []scenario {
	return []scenario{
		{name: "the CONNECT comes after 20 s", slow: true, run: func(s *scene) {
			c := s.dial(0)
			time.Sleep(20 * time.Second)
			_ = c.TrySend(s.bytes(s.hello("modem"))) // the answer shows it
			s.next(c, 1)
		}},
		{name: "a device sleeps while messages wait", slow: true, run: func(s *scene) {
			const n = 160
			watch, c := s.connect(1, "watch", "state"), s.dial(0)
			c.Connect(s.withWill("device"))
			c.Subscribe(1, s.own("t"))
			for i := range n {
				watch.PublishWith(s.message(1, "t", fmt.Sprintf("%-100000d", i)))
			}
			time.Sleep(45 * time.Second)
			s.inOrder(c, n)
			s.rest(watch, watch, "state")
		}},
		{name: "the pings of a stalled link arrive at once", run: func(s *scene) {
			c := s.connect(0, "modem")
			answered := 0
			c.SendRaw(bytes.Repeat(s.bytes(&packets.PingReq{}), 700))
			for answered < 700 && describe(c.TryNext()) == "PINGRESP" {
				answered++
			}
			s.saw("%d answered", answered)
		}},
		{name: "a client leaves in the middle of QoS 2, again and again", run: func(s *scene) {
			pub, c := s.connect(0, "pub"), s.resume(0, "phone")
			c.Subscribe(2, s.own("t"))
			got := make(map[string]bool)
			for i := range 25 {
				pub.PublishWith(s.message(2, "t", fmt.Sprint(i)))
				for !got[fmt.Sprint(i)] {
					got[string(c.Expect(packets.TypePublish).(*packets.Publish).Payload)] = true
				}
				c.Close()
				c = s.resume(i, "phone")
			}
			s.saw("%d arrived", len(got))
		}},
		{name: "a publisher repeats a QoS 2 message after its PUBREL", run: func(s *scene) {
			watch, c := s.connect(2, "watch", "t"), s.resume(0, "phone")
			c.Publish(2, s.own("t"), "m")
			c.Close()
			c = s.resume(1, "phone")
			again := s.message(2, "t", "m")
			again.Dup = true
			c.PublishWith(again)
			s.rest(watch, c, "t")
		}},
		{name: "a phone resumes and subscribes again", run: func(s *scene) {
			pub, c := s.connect(2, "pub"), s.resume(0, "phone")
			c.Subscribe(1, s.own("t"))
			c.Disconnect()
			pub.PublishWith(s.retained(1, "t", "1"))
			pub.PublishWith(s.retained(1, "t", "2"))
			c = s.dial(1)
			c.SendRaw(s.bytes(&packets.Connect{ClientID: s.own("phone")}, s.subscribe(1, "t")))
			s.next(c, 5)
			s.rest(c, pub, "t")
		}},
		{name: "a clean start beside a half-open connection", run: func(s *scene) {
			pub := s.connect(2, "pub")
			s.connect(0, "phone", "t") // which reads no more
			for range 50 {
				pub.PublishWith(s.message(1, "t", "stale"))
			}
			s.rest(s.connect(1, "phone", "t"), pub, "t")
		}},
		{name: "a DISCONNECT and a reset while messages flow", run: func(s *scene) {
			watch := s.connect(1, "watch", "state")
			for i := range 20 {
				c := s.dial(0)
				c.Connect(s.withWill(fmt.Sprint("phone", i)))
				c.Subscribe(0, s.own("t"))
				watch.PublishWith(s.message(1, "t", "unread"))
				c.SendRaw(s.bytes(s.message(0, "state", "bye"), &packets.Disconnect{}))
				c.Close()
				watch.ExpectPublish(s.own("state"), "bye")
			}
			s.rest(watch, watch, "state")
		}},
	}
}
