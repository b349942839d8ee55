//go:build integration

package comparison

import (
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/packets"
)

// homeScenarios are about home automation and gateways.
func homeScenarios() []scenario {
	return []scenario{
		{name: "a gateway is online after it has replaced its connection", run: func(s *scene) {
			watch := s.connect(2, "watch", "state")
			for i := range 4 {
				c, p := s.dial(i), s.withWill("gateway")
				p.Will.Retain = true
				c.SendRaw(s.bytes(p, s.retained(0, "state", "online")))
				c.Expect(packets.TypeConnAck)
				s.next(watch, min(i+1, 2))
			}
			s.next(s.connect(1, "late", "state"), 1)
		}},
		{name: "births and data keep their order across topics", run: func(s *scene) {
			host, edge := s.connect(1, "host", "#"), s.connect(0, "edge")
			var b []byte
			for i := range 600 {
				topic := []string{"NBIRTH/e", "DBIRTH/e/d", "NDATA/e", "DDATA/e/d"}[i%4]
				b = append(b, s.bytes(s.message(0, topic, fmt.Sprint(i)))...)
			}
			edge.SendRaw(b)
			s.inOrder(host, 600)
		}},
		{name: "messages of QoS 0 and 1 in turn, and a window of 2", run: func(s *scene) {
			host, p := s.over(s.socket(s.node(1).tcp), packets.V5), s.hello("host")
			p.Properties.ReceiveMaximum = packets.Some(uint16(2))
			host.Connect(p)
			host.Subscribe(1, s.own("t"))
			edge := s.connect(0, "edge")
			for i := range 8 {
				edge.PublishWith(s.message(packets.QoS(1-i%2), "t", fmt.Sprint(i)))
			}
			edge.PublishWith(s.message(1, "t", "8"))
			s.next(host, 9)
		}},
		{name: "a binary will follows the last data", run: func(s *scene) {
			host := s.connect(1, "host", "#")
			edge := s.dial(0)
			p := s.withWill("edge")
			p.Will.Payload = []byte("\x08\x00\n\xff\xfe")
			edge.Connect(p)
			for i := range 100 {
				edge.Send(s.message(0, "data", fmt.Sprint(i)))
			}
			edge.Close()
			s.inOrder(host, 100)
			s.saw("%q", describe(host.TryNext()))
		}},
		{name: "a list of devices is too large for one client", run: func(s *scene) {
			pub := s.connect(1, "pub")
			c := s.over(s.socket(s.node(0).tcp), packets.V5)
			p := s.hello("panel")
			pub.PublishWith(s.retained(1, "bridge/devices", strings.Repeat("x", 1<<20)))
			pub.PublishWith(s.retained(1, "bridge/state", "online"))
			p.Properties.MaximumPacketSize = packets.Some(uint32(10_000))
			c.Connect(p)
			c.Subscribe(1, s.own("bridge/#"))
			s.rest(c, pub, "bridge/state")
			s.next(s.connect(2, "frontend", "bridge/devices"), 1)
		}},
		{name: "500 filters in one SUBSCRIBE", run: func(s *scene) {
			pub, c := s.connect(1, "pub"), s.connect(0, "hub")
			var filters []string
			for i := range 500 {
				filters = append(filters, fmt.Sprint("lamp", 500-i, "/state"))
				pub.Send(s.retained(0, filters[i], fmt.Sprint(i)))
			}
			pub.PublishWith(s.retained(1, "done", "1"))
			c.SubscribeWith(s.subscribe(0, filters...))
			s.inOrder(c, 500)
		}},
		{name: "filters that overlap", run: func(s *scene) {
			pub, c := s.connect(1, "pub"), s.connect(0, "hub", "lamp/#", "+/state")
			pub.PublishWith(s.message(1, "lamp/state", "on"))
			s.rest(c, pub, "lamp/other")
		}},
		{name: "filters that overlap in one SUBSCRIBE, and a retained message", run: func(s *scene) {
			pub, c := s.connect(1, "pub"), s.connect(0, "hub")
			pub.PublishWith(s.retained(1, "lamp/state", "on"))
			c.SubscribeWith(s.subscribe(0, "lamp/#", "+/state"))
			s.rest(c, pub, "lamp/other")
		}},
		{name: "a device is removed from discovery, and added again", run: func(s *scene) {
			pub, c := s.connect(1, "pub"), s.connect(0, "hub", "+/config")
			for _, payload := range []string{"", "old", "", "", "new"} {
				pub.Send(s.retained(0, "lamp/config", payload))
			}
			s.rest(c, pub, "other/config")
			s.rest(s.connect(2, "late", "+/config"), pub, "other/config")
		}},
	}
}
