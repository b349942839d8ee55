//go:build integration && !race

package processtest

import (
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

const (
	smallMemory = 128 << 20
	// tooMuch is what each way tries to put into the server.
	tooMuch = smallMemory * 5 / 4
	picture = 200_000
	logins  = 40
)

var longText = strings.Repeat("x", 60_000)

// waysToFill has what clients can do to take the memory of a server. The clients stay connected,
// and ignore refusals.
var waysToFill = map[string]func(s *smallServer){
	"retained payloads": (*smallServer).retainPictures,
	"retained properties": func(s *smallServer) {
		s.repeat(tooMuch/len(longText), func(i int) packets.Packet {
			p := retained(i, 1)
			p.Properties.UserProperties = []packets.UserProperty{{Key: "k", Value: longText}}
			return p
		})
	},
	"retained messages that grow": func(s *smallServer) {
		const count = 5000
		s.repeat(2*count, func(i int) packets.Packet {
			p := retained(i%count, 1)
			p.Properties.UserProperties = make([]packets.UserProperty, i/count*1000)
			return p
		})
	},
	"small retained messages": func(s *smallServer) {
		s.repeat(tooMuch/400, func(i int) packets.Packet { return retained(i, 200) })
	},
	"delayed messages": func(s *smallServer) {
		s.repeat(tooMuch/picture, func(i int) packets.Packet {
			return messageTo("$delayed/3600/", i, 1, picture)
		})
	},
	"two stalled subscribers":  func(s *smallServer) { s.feed(2, 1, 0, stall) },
	"many stalled subscribers": func(s *smallServer) { s.feed(40, 1, 0, stall) },
	"stalled with QoS 0":       func(s *smallServer) { s.feed(20, 0, 0, stall) },
	"stalled and persistent":   func(s *smallServer) { s.feed(80, 1, 3600, stall) },
	"absent subscribers":       func(s *smallServer) { s.feed(4, 1, 3600, (*mqtttest.Client).Close) },
	"no acknowledgements":      func(s *smallServer) { s.feed(80, 1, 0, s.discardInput) },
	"stored and in flight":     func(s *smallServer) { s.feed(80, 1, 3600, s.discardInput) },
	"in flight with QoS 2":     func(s *smallServer) { s.feed(80, 2, 3600, s.discardInput) },
	"large and in flight": func(s *smallServer) {
		s.subscribe(100, 1, 3600, s.discardInput)
		s.repeat(100, func(i int) packets.Packet { return messageTo("t/", i, 1, tooMuch/100) })
	},
	"backlogs fetched at once": func(s *smallServer) {
		s.feed(200, 1, 3600, (*mqtttest.Client).Close)
		var all sync.WaitGroup
		for i := range 200 {
			p := hello(fmt.Sprint(i), 3600)
			p.CleanStart = false
			all.Go(func() { s.connect(p) })
		}
		all.Wait()
	},
	"a fleet that reads loses nothing": func(s *smallServer) {
		const fleet = 200
		s.feed(fleet, 1, 3600, (*mqtttest.Client).Close)
		var all sync.WaitGroup
		for i := range fleet {
			p := hello(fmt.Sprint(i), 3600)
			p.CleanStart = false
			all.Go(func() {
				c, accepted := s.connect(p)
				for ; !accepted; c, accepted = s.connect(p) {
					time.Sleep(100 * time.Millisecond)
				}
				time.Sleep(2 * time.Second) // a slow link
				for range tooMuch / picture / fleet {
					c.NextPublish()
				}
			})
		}
		all.Wait()
	},
	"a slow reader loses nothing": func(s *smallServer) {
		s.feed(1, 1, 0, func(c *mqtttest.Client) {
			s.readers.Go(func() {
				for range tooMuch / picture {
					c.NextPublish()
					time.Sleep(5 * time.Millisecond)
				}
			})
		})
		s.readers.Wait()
	},
	"a broadcast in flight": func(s *smallServer) {
		s.subscribe(100, 1, 3600, s.discardInput)
		s.repeat(1, func(int) packets.Packet { return messageTo("all/", 0, 1, tooMuch/100) })
	},
	"retained, then stalled": func(s *smallServer) {
		s.retainPictures()
		s.feed(10, 1, 0, stall)
	},
	"subscriptions": func(s *smallServer) {
		s.repeat(tooMuch/len(longText), func(i int) packets.Packet {
			return subscription(fmt.Sprint(i, longText))
		})
	},
	"deep filters": func(s *smallServer) {
		s.repeat(2000, func(i int) packets.Packet {
			return subscription(fmt.Sprint(i, strings.Repeat("/+", 2000)))
		})
	},
	"aliases of publishers": func(s *smallServer) {
		for range 3 {
			s.repeat(1000, func(i int) packets.Packet {
				p := messageTo(longText, i, 1, 1)
				p.Properties.TopicAlias = packets.Some(uint16(i + 1))
				return p
			})
		}
	},
	"aliases of subscribers": func(s *smallServer) {
		p := hello("viewer", 0)
		p.Properties.TopicAliasMaximum = packets.Some[uint16](64)
		c, _ := s.connect(p)
		c.Subscribe(0, "t/#")
		s.discardInput(c)
		s.repeat(64, func(i int) packets.Packet { return messageTo("t/", i, 1, tooMuch/64) })
	},
	"sessions": func(s *smallServer) {
		for i := range tooMuch / len(longText) {
			c, _ := s.connect(hello(fmt.Sprint(i, longText), 3600))
			c.Close()
		}
	},
	"wills": func(s *smallServer) {
		for i := range tooMuch / (7 * len(longText)) {
			p := hello(fmt.Sprint(i), 0)
			p.Will = &packets.Will{TopicName: "w", QoS: 1}
			for range 7 {
				p.Will.Properties.UserProperties = append(p.Will.Properties.UserProperties,
					packets.UserProperty{Value: longText})
			}
			s.connect(p)
		}
	},
	"incomplete packets": func(s *smallServer) {
		const size = 900_000
		whole := s.encode(messageTo("t/", 0, 1, size))
		for i := range tooMuch / size {
			c, _ := s.connect(hello(fmt.Sprint(i), 0))
			_ = c.TrySend(whole[:size])
		}
	},
	"logins": func(s *smallServer) {
		var all sync.WaitGroup
		for i := range logins {
			p := hello(fmt.Sprint(i), 0)
			p.UserName = packets.Some(fmt.Sprint("user", i))
			p.Password = []byte("pw")
			all.Go(func() { s.connect(p) })
		}
		all.Wait()
	},
}

func TestNoClientFillsASmallServer(t *testing.T) {
	t.Parallel()
	hash, err := password.Make(password.Argon2id, []byte("pw"))
	require.NoError(t, err)
	users := []string{"anonymous: true", "anonymous-rules: [{allow: both, topic: '#'}]", "users:"}
	for i := range logins {
		users = append(users, fmt.Sprintf("  user%d: {password: '%s'}", i, hash))
	}
	conf := write(t, "shoal.yml", fmt.Sprintf("mqtt: {sources: [users]}\ndelayed: {enabled: true}\n"+
		"limits: {write-timeout: 10m}\n"+ // it would end the clients that do not read
		"sources: {users: {type: file, path: %s}}\n", write(t, "users.yml", strings.Join(users, "\n"))))
	for name, fill := range longtest.Cases(t, waysToFill, "two stalled subscribers") {
		t.Run(name, func(t *testing.T) {
			s := &smallServer{t: t, address: fmt.Sprint("127.0.0.1:", programtest.FreePorts(t, 1)[0])}
			t.Cleanup(s.readers.Wait)
			args := []string{"-conf", conf, "-data-dir", t.TempDir(), "-tcp", s.address, "-ws", "", "-http", ""}
			s.start(args)
			fill(s)
			s.requireWell("filled")
			c, _ := s.connect(hello("", 0))
			c.PublishRetained(1, "other", "") // waits until the store has all that came before
			s.process.Kill()
			s.start(args)
			s.requireWell("restarted")
		})
	}
}

// smallServer is a server with a limit of smallMemory, on a machine that seems large.
type smallServer struct {
	t       *testing.T
	address string
	process *programtest.Process
	readers sync.WaitGroup
}

func (s *smallServer) start(args []string) {
	env := []string{fmt.Sprint("GOMEMLIMIT=", smallMemory), "GOMAXPROCS=16"}
	s.process = shoal.StartIn(s.t, s.t.TempDir(), env, args...)
	s.process.Await(s.t, started)
}

// requireWell requires that the server serves ten new clients in a row, and has never exceeded its
// limit.
func (s *smallServer) requireWell(when string) {
	deadline := time.Now().Add(20 * time.Second)
	for served := 0; served < 10; served++ {
		if !s.serves() {
			require.True(s.t, time.Now().Before(deadline), "%s, the server locks others out", when)
			served = -1
			time.Sleep(100 * time.Millisecond)
		}
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.process.PID()))
	require.NoError(s.t, err)
	bytesOf := func(field string) int {
		kB, err := strconv.Atoi(string(regexp.MustCompile(field + `:\s+(\d+)`).FindSubmatch(status)[1]))
		require.NoError(s.t, err)
		return kB << 10
	}
	peak := bytesOf("VmHWM") - bytesOf("RssFile") // the kernel can take back the program's code
	s.t.Logf("%s, the peak is %d MiB", when, peak>>20)
	assert.Less(s.t, peak, smallMemory, when)
}

// serves reports whether a new client can connect, subscribe, and get its own message.
func (s *smallServer) serves() bool {
	c, accepted := s.connect(hello("", 0))
	defer c.Close()
	if !accepted || !c.MaySubscribe("other") || c.Publish(1, "other", "x").IsError() {
		return false
	}
	c.ExpectPublish("other", "x")
	return true
}

func (s *smallServer) encode(p packets.Packet) []byte {
	b, err := p.Append(nil, packets.V5)
	assert.NoError(s.t, err)
	return b
}

func (s *smallServer) connect(p *packets.Connect) (c *mqtttest.Client, accepted bool) {
	conn, err := net.Dial("tcp", s.address)
	require.NoError(s.t, err)
	c = mqtttest.New(s.t, conn, packets.V5)
	c.Timeout = time.Minute
	_ = c.TrySend(s.encode(p)) // the read fails too
	answer, _ := c.Read(patience)
	ack, ok := answer.(*packets.ConnAck)
	return c, ok && !ack.ReasonCode.IsError()
}

// repeat lets a new client send n packets without waiting, and returns when the server has handled
// them, has closed the connection, or has made the client wait for long.
func (s *smallServer) repeat(n int, packet func(i int) packets.Packet) {
	c, _ := s.connect(hello("", 0))
	var sender sync.WaitGroup
	defer sender.Wait()
	sender.Go(func() {
		for i := range n {
			p := packet(i)
			if publish, ok := p.(*packets.Publish); ok && publish.QoS > 0 {
				publish.PacketID = uint16(i + 1)
			}
			if c.TrySend(s.encode(p)) != nil {
				return
			}
		}
		_ = c.TrySend(s.encode(&packets.PingReq{}))
	})
	for deadline := time.Now().Add(patience); ; {
		p, err := c.Read(time.Until(deadline))
		if err != nil {
			c.Close()
			return
		}
		if p.Type() == packets.TypePingResp {
			return
		}
	}
}

func (s *smallServer) retainPictures() {
	s.repeat(tooMuch/picture, func(i int) packets.Packet { return retained(i, picture) })
}

// subscribe connects n subscribers, each of which also has a topic of its own.
func (s *smallServer) subscribe(n int, qos packets.QoS, expiry uint32, behave func(*mqtttest.Client)) {
	s.requireWell("before the subscribers")
	for i := range n {
		c, _ := s.connect(hello(fmt.Sprint(i), expiry))
		c.Subscribe(qos, fmt.Sprint("t/", i), "all/#")
		behave(c)
	}
}

// feed sends different pictures to n subscribers.
func (s *smallServer) feed(n int, qos packets.QoS, expiry uint32, behave func(*mqtttest.Client)) {
	s.subscribe(n, qos, expiry, behave)
	s.repeat(tooMuch/picture, func(i int) packets.Packet {
		return messageTo("t/", i%n, max(qos, 1), picture)
	})
}

func stall(*mqtttest.Client) {}

// discardInput makes a client read everything, and acknowledge nothing.
func (s *smallServer) discardInput(c *mqtttest.Client) {
	require.NoError(s.t, c.Conn.SetReadDeadline(time.Time{}))
	s.readers.Go(func() { _, _ = io.Copy(io.Discard, c.Conn) })
}

func hello(clientID string, expiry uint32) *packets.Connect {
	return &packets.Connect{
		ProtocolVersion: packets.V5, ClientID: clientID, CleanStart: true,
		Properties: packets.Properties{SessionExpiryInterval: packets.Some(expiry)},
	}
}

func messageTo(prefix string, i int, qos packets.QoS, size int) *packets.Publish {
	p := &packets.Publish{TopicName: fmt.Sprint(prefix, i), QoS: qos, Payload: make([]byte, size)}
	if qos > 0 {
		p.PacketID = 1
	}
	return p
}

func retained(i, size int) *packets.Publish {
	p := messageTo("r/", i, 0, size)
	p.Retain = true
	return p
}

func subscription(filter string) *packets.Subscribe {
	return &packets.Subscribe{
		PacketID: 1, Subscriptions: []packets.Subscription{{TopicFilter: filter, QoS: 1}},
	}
}
