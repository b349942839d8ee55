//go:build integration

package comparison

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// flowScenarios are about the order of retained messages, and about clients that are slow.
func flowScenarios() []scenario {
	return []scenario{
		{name: "values change while clients subscribe", run: changingValues},
		{name: "retained messages come before live ones", run: retainedFirst},
		{name: "a consumer acknowledges in batches", slow: true, run: batchingConsumer},
		{name: "a slow client returns to 1,000 messages and pings", slow: true, run: pingBehindQueue},
		{name: "QoS 0 at twice the rate of the link", slow: true, run: narrowLink},
	}
}

func changingValues(s *scene) {
	const topics = 40
	pub := s.connect(0, "pub")
	stale := 0
	subs := []*mqtttest.Client{s.connect(0, "a"), s.connect(1, "b"), s.connect(2, "c")}
	for round := range longtest.Or(s, 5, 100) {
		for i := range 4 * topics {
			if i == round%topics {
				for _, c := range subs {
					c.Send(s.subscribe(packets.QoS(round%2), fmt.Sprint(round, "/#")))
				}
			}
			pub.Send(s.retained(0, fmt.Sprint(round, "/", i/4), fmt.Sprint(i%4)))
		}
		for _, c := range subs {
			c.Expect(packets.TypeSubAck)
		}
		for _, c := range subs {
			stale += untilLatest(c, topics, s.own(fmt.Sprint(round, "/")))
		}
	}
	s.saw("%d older values after newer ones", stale)
}

// untilLatest reads until n topics with the prefix have had the value 3, and nothing more is on its
// way. It returns how many messages were older than the one before on their topic.
func untilLatest(c *mqtttest.Client, n int, prefix string) (stale int) {
	newest := make(map[string]string)
	take := func(p *packets.Publish) {
		switch value, before := string(p.Payload), newest[p.TopicName]; {
		case value < before || !strings.HasPrefix(p.TopicName, prefix) && value != "3":
			stale++
		case value > before && strings.HasPrefix(p.TopicName, prefix):
			newest[p.TopicName] = value
			if value == "3" {
				n--
			}
		}
	}
	for n > 0 {
		take(mqtttest.Expect[*packets.Publish](c))
	}
	c.Quiesce()
	for _, p := range c.Stashed() {
		take(p)
	}
	return stale
}

func retainedFirst(s *scene) {
	n := longtest.Or(s, 300, 3000)
	pub := s.connect(1, "pub")
	all := make([]*packets.Publish, n)
	for i := range all {
		all[i] = s.retained(1, fmt.Sprint(i), strings.Repeat("x", 500))
		pub.PublishAsync(all[i])
	}
	for _, p := range all {
		pub.Published(p)
	}
	for qos := range packets.QoS(2) {
		c := s.connect(0, "sub")
		c.Subscribe(qos, s.own("#"))
		pub.PublishWith(s.message(qos, "live", "m"))
		before := 0
		for mqtttest.Expect[*packets.Publish](c).Retain {
			before++
		}
		s.saw("QoS %d: %d overtaken", qos, n-before)
	}
}

// meanwhile publishes n messages on another goroutine, one in each interval.
func (s *scene) meanwhile(n int, interval time.Duration, message func(i int) *packets.Publish) {
	pub := s.connect(1, "pub")
	done := make(chan struct{})
	go func() {
		defer close(done)
		began := time.Now()
		for i := 0; i < n && s.Context().Err() == nil; i++ {
			time.Sleep(time.Until(began.Add(time.Duration(i) * interval)))
			b, _ := packets.Append(nil, message(i), packets.V311) // it is valid
			_ = pub.TrySend(b)                                    // the subscriber shows it
		}
	}()
	s.Cleanup(func() { <-done })
}

// batchingConsumer acknowledges after it has written what came in 3 s, as Telegraf does.
func batchingConsumer(s *scene) {
	const n = 1200
	c := s.connect(0, "consumer", "t")
	got := 0
	c.Manual = true
	s.meanwhile(n, 10*time.Millisecond, func(i int) *packets.Publish {
		p := s.message(1, "t", "m")
		p.PacketID += uint16(i)
		return p
	})
	for batches := 0; got < n && batches < 10; batches++ {
		var acks []packets.Packet
		for end := time.Now().Add(3 * time.Second); time.Now().Before(end); {
			c.Timeout = 50 * time.Millisecond
			p, err := c.TryNext()
			require.NoError(s, err)
			if p != nil {
				acks = append(acks, &packets.PubAck{PacketID: p.(*packets.Publish).PacketID})
			}
		}
		c.Timeout = patience
		got += len(acks)
		c.SendRaw(s.bytes(acks...))
	}
	s.saw("%d in 10 batches", got)
}

func pingBehindQueue(s *scene) {
	pub, c := s.connect(1, "pub"), s.resume(0, "slow")
	c.Subscribe(1, s.own("t"))
	c.Disconnect()
	for range 1000 {
		pub.PublishWith(s.message(1, "t", "m"))
	}
	c = s.resume(0, "slow")
	c.Manual = true
	for got := 0; ; got++ {
		if got == 300 {
			c.Send(&packets.PingReq{})
		}
		p, ok := c.Next().(*packets.Publish)
		if !ok {
			s.saw("PINGRESP behind the whole queue: %v", got == 1000)
			return
		}
		time.Sleep(20 * time.Millisecond)
		c.Send(&packets.PubAck{PacketID: p.PacketID})
	}
}

// narrowLink reads 50 messages of 1 kB a second, of 100 that are published. A message's age is
// counted in the messages that were published after it.
func narrowLink(s *scene) {
	const seconds = 60
	socket := s.socket(s.node(0).tcp)
	require.NoError(s, socket.SetReadBuffer(16<<10))
	c := s.over(socket, packets.V311)
	c.Connect(s.hello("phone"))
	c.Subscribe(0, s.own("t"))
	s.meanwhile(100*seconds, 10*time.Millisecond, func(i int) *packets.Publish {
		return s.message(0, "t", fmt.Sprintf("%-1000d", i))
	})
	last := 0
	for began := time.Now(); time.Since(began) < seconds*time.Second; time.Sleep(20 * time.Millisecond) {
		last, _ = strconv.Atoi(strings.TrimSpace(string(mqtttest.Expect[*packets.Publish](c).Payload)))
	}
	s.saw("older than 25 s after a minute: %v", 100*seconds-last > 100*25)
}
