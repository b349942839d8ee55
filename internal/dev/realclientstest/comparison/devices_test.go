//go:build integration

package comparison

import (
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// The positions of fields in a short CONNECT of MQTT 3.1.1.
const (
	remainingLength = 1
	connectFlags    = 9
)

// changedConnect notes the answer to a CONNECT as the firmware of some device sends it.
func changedConnect(change func(b []byte) []byte) func(*scene) {
	return func(s *scene) {
		b := change(s.bytes(s.hello("device")))
		b[remainingLength] = byte(len(b) - 2)
		c := s.dial(0)
		c.SendRaw(b)
		s.next(c, 1)
	}
}

// deviceScenarios are about firmware and small libraries.
func deviceScenarios() []scenario {
	return []scenario{
		{name: "Will QoS without a will", run: changedConnect(func(b []byte) []byte {
			b[connectFlags] |= 0x08
			return b
		})},
		{name: "Will Retain without a will", run: changedConnect(func(b []byte) []byte {
			b[connectFlags] |= 0x20
			return b
		})},
		{name: "an empty user name and password", run: changedConnect(func(b []byte) []byte {
			b[connectFlags] |= 0xc0
			return append(b, 0, 0, 0, 0)
		})},
		{name: "the flags for a login without one", run: changedConnect(func(b []byte) []byte {
			b[connectFlags] |= 0xc0
			return b
		})},
		{name: "a user name without its flag", run: changedConnect(func(b []byte) []byte {
			return append(b, 0, 1, 'u')
		})},
		{name: "a long ClientID with a MAC address in 3.1", run: func(s *scene) {
			c := s.over(s.socket(s.node(0).tcp), packets.V31)
			c.Send(s.hello("WiFi Switch-18:fe:34:00:00:01-18:fe:34:00:00:01"))
			s.next(c, 1)
		}},
		{name: "DUP on a message of QoS 0", run: func(s *scene) {
			c, b := s.connect(0, "device", "t"), s.bytes(s.message(0, "t", "m"))
			b[0] |= 0x08
			c.SendRaw(b)
			s.next(c, 1)
		}},
		{name: "SUBSCRIBE with the identifier 0", run: func(s *scene) {
			c, b := s.connect(0, "device"), s.bytes(s.subscribe(1, "t"))
			b[3] = 0
			c.SendRaw(b)
			s.next(c, 1)
		}},
		{name: "a sensor sends everything at once and powers off", run: func(s *scene) {
			watch := s.connect(1, "watch", "#")
			for i := range 20 {
				c := s.dial(i)
				c.SendRaw(s.bytes(s.hello(fmt.Sprint("sensor", i)), s.message(0, "t", fmt.Sprint(i)),
					s.message(0, "battery", "ok"), &packets.Disconnect{}))
				c.Close()
				watch.ExpectPublish(s.own("t"), fmt.Sprint(i))
				watch.ExpectPublish(s.own("battery"), "ok")
			}
			s.rest(watch, watch, "t")
		}},
		{name: "a script closes its side and reads the answers", run: func(s *scene) {
			s.connect(1, "pub").PublishWith(s.retained(1, "config", "c"))
			s.resume(2, "absent").Subscribe(1, s.own("t"))
			socket := s.socket(s.node(0).tcp)
			c := s.over(socket, packets.V311)
			c.SendRaw(s.bytes(s.hello("script"), s.subscribe(0, "config"), s.message(1, "t", "m")))
			require.NoError(s, socket.CloseWrite())
			s.next(c, 5)
		}},
		{name: "SUBSCRIBEs back to back, each with a retained message", run: func(s *scene) {
			pub := s.connect(1, "pub")
			pub.PublishWith(s.retained(1, "a", "1"))
			pub.PublishWith(s.retained(1, "b", "2"))
			c := s.connect(0, "device")
			c.SendRaw(s.bytes(s.subscribe(0, "a"), s.subscribe(0, "b")))
			s.next(c, 4)
		}},
		{name: "requests of several kinds in one write", run: func(s *scene) {
			s.resume(2, "absent").Subscribe(1, s.own("t"))
			c := s.connect(0, "device")
			c.SendRaw(s.bytes(s.subscribe(1, "a"), s.message(1, "t", "m"),
				&packets.Unsubscribe{PacketID: 3, TopicFilters: []string{s.own("a")}}, &packets.PingReq{}))
			var got []string
			for range 4 {
				got = append(got, describe(c.TryNext()))
			}
			s.saw("%v", slices.Sorted(slices.Values(got))) // the others need not wait for the PUBACK
		}},
		{name: "the PUBACK for a message that nobody wants", run: func(s *scene) {
			c := s.over(s.socket(s.node(0).tcp), packets.V5)
			c.Connect(s.hello("device"))
			c.Send(s.message(1, "nobody", "m"))
			header := c.TakeBytes(2)
			s.saw("% x % x", header, c.TakeBytes(int(header[1])))
		}},
		{name: "a tracker uses eight topic aliases", run: func(s *scene) {
			watch, c := s.connect(1, "watch", "#"), s.over(s.socket(s.node(0).tcp), packets.V5)
			s.saw("%v", c.Connect(s.hello("tracker")).Properties.TopicAliasMaximum.Value >= 8)
			for i := range uint16(16) {
				p := s.message(1, fmt.Sprint(i), "m")
				p.Properties.TopicAlias = packets.Some(i%8 + 1)
				if i >= 8 {
					p.TopicName = ""
				}
				c.PublishWith(p)
			}
			s.next(watch, 16)
		}},
		{name: "a modem passes the CONNECT on byte by byte", run: func(s *scene) {
			c := s.dial(0)
			for b := range slices.Chunk(s.bytes(s.withWill("device")), 1) {
				c.SendRaw(b)
				time.Sleep(time.Millisecond)
			}
			s.next(c, 1)
		}},
	}
}
