package kepttest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// protected makes the queue of the client "backend" apply backpressure from ten messages on.
func protected(more ...shoal.Option) func() []shoal.Option {
	return with(append(more, shortQueues, shoal.WithRefuseWhenFull("client:backend"))...)
}

// smallBacklog lets the backlog be full before any of its queues is.
var smallBacklog = with(shoal.WithBacklogLimit(100_000), shoal.WithBacklogWindow(2),
	shoal.WithLimits(shoal.Limits{QueuedBytes: 1 << 30}))

// fillBackend leaves "backend" offline with the numbers from 0 to 9.
func (s *system) fillBackend() {
	s.leave("backend", "t")
	s.publish(10, 0)
	time.Sleep(time.Second) // the other nodes learn that the queue is full
}

func numbered(qos packets.QoS, n int) *packets.Publish {
	return &packets.Publish{TopicName: "t", QoS: qos, PacketID: uint16(n), Payload: payload(n, 0)}
}

// requireHeld requires that a client gets nothing for some time but the answers to its PINGREQs.
func requireHeld(c *mqtttest.Client, d time.Duration) {
	for range 10 {
		c.ExpectNothing(d / 10)
		c.Send(&packets.PingReq{})
		mqtttest.Expect[*packets.PingResp](c)
	}
}

func requireAcks(t *testing.T, c *mqtttest.Client, from, to int) {
	t.Helper()
	for n := from; n < to; n++ {
		require.Equal(t, packets.PubAck{PacketID: uint16(n)}, *mqtttest.Expect[*packets.PubAck](c))
	}
}

func TestFullConsumerHoldsItsPublishers(t *testing.T) {
	for i, c := range consumers {
		t.Run(c.name, func(t *testing.T) {
			a := attend(c)
			everywhere(t, a.options(shortQueues), func(t *testing.T, s *system) {
				a.begin(s)
				s.publish(10, 0)
				time.Sleep(time.Second)
				device := s.connectAs([]packets.Version{packets.V311, packets.V5}[i%2], 1, "device")
				for n := 10; n < 40; n++ {
					device.Send(numbered(1, n))
				}
				requireHeld(device, 10*time.Second)
				require.Contains(t, strings.Join(s.status().Problems, "\n"), c.name)
				require.Equal(t, 1, s.broker(1).Metrics().WaitingPublishers)
				a.sinks[0].open()
				requireAcks(t, device, 10, 40)
				a.sinks[0].requireNumbers(t, 40)
				require.Zero(t, s.broker(1).Metrics().WaitingPublishers)
			})
		})
	}
}

func TestWaitingPublishersAreServedInOrderAndAtOnce(t *testing.T) {
	const last = 100
	everywhere(t, protected(), func(t *testing.T, s *system) {
		s.fillBackend()
		var devices []*mqtttest.Client
		for n := 10; n < last; n++ {
			c := s.connect(1, fmt.Sprint("device", n))
			c.Send(numbered(1, n))
			synctest.Wait()
			devices = append(devices, c)
		}
		time.Sleep(10 * time.Second)
		backend := s.connect(0, "backend")
		began := time.Now()
		for n := range last {
			require.Equal(t, n, numberOf(backend.Receive().Payload))
		}
		require.Less(t, time.Since(began), time.Second)
		for i, c := range devices {
			requireAcks(t, c, 10+i, 11+i)
		}
	})
}

func TestPublishersOnTheQueuesNodeDoNotStarveTheOthers(t *testing.T) {
	everywhere(t, protected(), func(t *testing.T, s *system) {
		s.fillBackend()
		near, far := s.connect(0, "near"), s.connect(1, "far")
		for n := 1; n <= 500; n++ {
			near.Send(numbered(1, n))
		}
		synctest.Wait()
		far.Send(numbered(1, 1000))
		backend := s.connect(0, "backend")
		for n := 0; numberOf(backend.Receive().Payload) != 1000; n++ {
			require.Less(t, n, 50)
			time.Sleep(20 * time.Millisecond)
		}
	})
}

func TestHeldMessageThatIsSentAgainArrivesOnce(t *testing.T) {
	everywhere(t, protected(), func(t *testing.T, s *system) {
		s.fillBackend()
		c := s.connectAs(packets.V31, 1, "device")
		c.Manual = true
		for _, dup := range []bool{false, true, false} {
			for _, p := range []*packets.Publish{numbered(1, 10), numbered(1, 11), numbered(2, 12)} {
				p.Dup = dup
				c.Send(p)
			}
			requireHeld(c, 2*time.Second)
		}
		reused := numbered(1, 13) // after a timeout in the client
		reused.PacketID = 10
		c.Send(reused)
		requireNumbers(t, s.connect(0, "backend"), 14)
		requireAcks(t, c, 10, 12)
		mqtttest.Expect[*packets.PubRec](c)
		requireAcks(t, c, 10, 11)
		c.ExpectNothing(time.Second)
	})
}

func TestRepeatedQoS2MessageIsNotHeld(t *testing.T) {
	everywhere(t, protected(), func(t *testing.T, s *system) {
		reader := s.connect(2, "reader")
		reader.Subscribe(2, "u")
		s.fillBackend()
		c := s.connect(1, "device")
		c.Manual = true
		first := &packets.Publish{TopicName: "u", QoS: 2, PacketID: 1}
		c.Send(first)
		mqtttest.Expect[*packets.PubRec](c)
		c.Send(numbered(1, 10))
		first.Dup = true
		c.Send(first)
		c.Send(&packets.PubRel{PacketID: 1})
		requireNumbers(t, s.connect(0, "backend"), 11)
		require.Equal(t, 1, reader.Count(time.Second))
	})
}

func TestHeldMessageEndsWithItsConnection(t *testing.T) {
	everywhere(t, protected(), func(t *testing.T, s *system) {
		s.fillBackend()
		c := s.connect(1, "device")
		c.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 10, Payload: payload(99, 0)})
		requireHeld(c, time.Second)
		c.Close()
		time.Sleep(time.Second)
		require.Zero(t, s.broker(1).Metrics().WaitingPublishers)
		backend := s.connect(0, "backend")
		requireNumbers(t, backend, 10)
		s.connect(2, "device").PublishWith(numbered(2, 10))
		require.Equal(t, 10, numberOf(backend.Receive().Payload))
	})
}

func TestHeldMessageExpiresFromItsReceipt(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, protected(), func(t *testing.T, s *system) {
		s.fillBackend()
		direct := s.connect(1, "direct")
		direct.Subscribe(0, "t")
		c := s.connect(1, "device")
		for n, seconds := range []uint32{30, 100} {
			p := numbered(1, 11-n)
			p.Retain = n == 0
			p.Properties.MessageExpiryInterval = packets.Some(seconds)
			c.Send(p)
		}
		requireHeld(c, time.Minute)
		backend := s.connect(0, "backend")
		for range 10 {
			backend.Receive()
		}
		for _, subscriber := range []*mqtttest.Client{backend, direct} {
			p := subscriber.Receive()
			require.Equal(t, 10, numberOf(p.Payload))
			require.InDelta(t, 40, p.Properties.MessageExpiryInterval.Value, 1)
			subscriber.Subscribe(0, "t")
			subscriber.ExpectNoMessage(time.Second)
		}
	})
}

// gate is an Authorizer and an interceptor, which moves the messages of "in" to "t".
type gate struct {
	isClosed    atomic.Bool
	intercepted atomic.Int32
}

func (*gate) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: "user"}, nil
}

func (g *gate) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if r.ClientID == "device" && (r.Topic != "in" || g.isClosed.Load()) {
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return nil
}

func (g *gate) InterceptPublish(_ context.Context, e *shoal.PublishEvent) error {
	if e.Message.TopicName == "in" {
		e.Message.TopicName = "t"
		g.intercepted.Add(1)
	}
	return nil
}

func TestHeldMessageIsInterceptedOnceAndAuthorizedAtItsRelease(t *testing.T) {
	for _, isRevoked := range []bool{false, true} {
		g := new(gate)
		synctest.Test(t, func(t *testing.T) {
			s := &system{t: t, options: protected(shoal.WithHook(g)), users: shoal.WithAuthenticator(g)}
			s.store = func() shoal.Storage { return memory.New() }
			s.begin()
			s.fillBackend()
			c := s.connect(1, "device")
			for n := 10; n < 40; n++ {
				c.Send(&packets.Publish{TopicName: "in", QoS: 1, PacketID: uint16(n), Payload: payload(n, 0)})
			}
			requireHeld(c, time.Second)
			g.isClosed.Store(isRevoked)
			s.single.InvalidateAuthorization()
			if !isRevoked {
				requireNumbers(t, s.connect(0, "backend"), 40)
				require.EqualValues(t, 30, g.intercepted.Load())
				return
			}
			requireNumbers(t, s.connect(0, "backend"), 10)
			for range 30 {
				require.Equal(t, packets.NotAuthorized, mqtttest.Expect[*packets.PubAck](c).ReasonCode)
			}
		})
	}
}

func TestReleaseDoesNotCountAsABurst(t *testing.T) {
	rate := shoal.RateLimits{Client: shoal.RateLimit{MessagesPerSecond: 20, Action: shoal.RateDisconnect}}
	alone(t, protected(shoal.WithRateLimits(rate)), func(t *testing.T, s *system) {
		s.fillBackend()
		c := s.connect(1, "device")
		for n := 10; n < 200; n++ {
			c.Send(numbered(1, n))
			time.Sleep(time.Second)
		}
		requireNumbers(t, s.connect(0, "backend"), 200)
		requireAcks(t, c, 10, 200)
	})
}

// sendRange sends numbers in the background, because the broker may pause in reading them.
func sendRange(t *testing.T, c *mqtttest.Client, from, to, size int) {
	t.Helper()
	var all []byte
	for n := from; n < to; n++ {
		p := numbered(1, n)
		p.Payload = payload(n, size)
		var err error
		all, err = p.Append(all, c.Version)
		require.NoError(t, err)
	}
	go func() { _, _ = c.Conn.Write(all) }() // the caller checks the answers
}

// Beyond the Receive Maximum, and beyond the share of the memory.
func TestClientWithTooManyMessagesIsDisconnectedOnce(t *testing.T) {
	for name, c := range map[string]struct {
		limits     shoal.Limits
		memory     int64
		size, last int
	}{
		"messages":      {limits: shoal.Limits{ReceiveMaximum: 20}, memory: 8 << 30, last: 200},
		"bytes":         {memory: 1 << 30, size: 1 << 20, last: 60},
		"first message": {limits: shoal.Limits{MaximumPacketSize: 100 << 20}, memory: 1 << 30, size: 65 << 20, last: 11},
	} {
		t.Run(name, func(t *testing.T) {
			c.limits.QueuedMessages = 10
			options := with(shoal.WithLimits(c.limits), shoal.WithMemoryLimit(c.memory),
				shoal.WithRefuseWhenFull("client:backend"))
			synctest.Test(t, func(t *testing.T) {
				s := startSingle(t, options, func() shoal.Storage { return memory.New() })
				s.fillBackend()
				device := s.connectAs(packets.V311, 1, "device")
				sendRange(t, device, 10, c.last, c.size)
				time.Sleep(5 * time.Second)
				requireHeld(device, time.Minute)

				backend := s.connect(0, "backend")
				next, got := 10, 0
				take := func() {
					for ; got < next; got++ {
						require.Equal(t, got, numberOf(backend.Receive().Payload))
					}
				}
				for take(); ; take() {
					if _, err := device.TryNext(); err != nil {
						break
					}
					next++
				}
				require.Less(t, next, c.last)
				if c.size > 1<<20 {
					return
				}
				device = s.connectAs(packets.V311, 1, "device")
				sendRange(t, device, next, c.last, c.size)
				for ; next < c.last; take() {
					requireAcks(t, device, next, next+1)
					next++
					time.Sleep(10 * time.Millisecond)
				}
			})
		})
	}
}

// The client's own queue is the full one, so its acknowledgements must pass the held message.
func TestWaitingPublisherStillEmptiesItsQueue(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, protected(), func(t *testing.T, s *system) {
		s.fillBackend()
		c := s.connect(1, "device")
		c.Subscribe(2, "commands")
		c.Send(numbered(1, 10))
		for range 30 {
			require.NoError(t, s.broker(0).Publish(t.Context(), shoal.Message{TopicName: "commands", QoS: 2}))
			c.ExpectPublish("commands", "")
		}
		c.Quiesce()
		requireNumbers(t, s.connect(0, "backend"), 11)
	})
}

func TestConsumerThatWaitsForItsOwnAcknowledgement(t *testing.T) {
	longtest.SingleIfQuick(t)
	// work answers each message of "t" on "results", and only then acknowledges it.
	work := func(t *testing.T, c *mqtttest.Client, n int) {
		t.Helper()
		c.Manual = true
		for done := 0; done < n; {
			p := c.NextPublish()
			if p.TopicName == "t" {
				require.False(t, c.Publish(1, "results", "done").IsError())
				done++
			}
			c.Send(&packets.PubAck{PacketID: p.PacketID})
		}
	}
	t.Run("its queue is full", func(t *testing.T) {
		everywhere(t, protected(), func(t *testing.T, s *system) {
			s.leave("backend", "results")
			s.fillBackend()
			device := s.connect(1, "device")
			sendRange(t, device, 10, 40, 0)
			work(t, s.connect(0, "backend"), 40)
			requireAcks(t, device, 10, 40)
		})
	})
	t.Run("the backlog is full", func(t *testing.T) {
		onOwnDisks(t, smallBacklog, func(t *testing.T, s *system) {
			s.leave("archive", "results")
			s.leave("backend", "t")
			n := 0
			m := shoal.Message{TopicName: "t", QoS: 1, Payload: payload(0, 2000)}
			for ; s.broker(0).Publish(t.Context(), m) == nil; n++ {
				require.Less(t, n, 200)
				time.Sleep(100 * time.Millisecond)
			}
			for range 2 { // wills are not refused, so the client's first page does not end the refusals
				s.connectWithWill("device", payload(0, 50_000)).Close()
				n++
			}
			time.Sleep(time.Second)
			work(t, s.connect(0, "backend"), n)
		})
	})
}

// The oldest publisher of a line keeps waiting.
func TestPublisherGoesOnWhenTheFullQueueNoLongerWantsItsMessage(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, protected(), func(t *testing.T, s *system) {
		s.leave("backend", "u")
		s.fillBackend()
		first, second := s.connect(1, "first"), s.connect(1, "second")
		first.Send(numbered(1, 10))
		requireHeld(first, time.Second)
		second.Send(&packets.Publish{TopicName: "u", QoS: 1, PacketID: 1})
		requireHeld(second, time.Second)
		backend := s.connect(0, "backend")
		backend.Manual = true
		backend.Unsubscribe("u")
		mqtttest.Expect[*packets.PubAck](second)
		requireHeld(first, time.Second)
	})
}

func TestFailingStoreHoldsItsPublishers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &failingStore{Store: memory.New()}
		s := startSingle(t, with(), func() shoal.Storage { return store })
		s.leave("backend", "t")
		c := s.connect(1, "device")
		store.fails.Store(true)
		require.Error(t, s.single.Publish(t.Context(), shoal.Message{TopicName: "u", QoS: 1, Retain: true}))
		time.Sleep(10 * time.Second)
		for n := range 20 {
			p := numbered(1, n)
			p.PacketID++
			c.Send(p)
		}
		requireHeld(c, 5*time.Minute)
		store.fails.Store(false)
		began := time.Now()
		requireAcks(t, c, 1, 21)
		require.Less(t, time.Since(began), 3*time.Second)
		requireNumbers(t, s.connect(0, "backend"), 20)
	})
}

func TestFailingSharedStoreHoldsThePublishersOfAllNodes(t *testing.T) {
	for name, fail := range longtest.Cases(t, map[string]func(*clustertest.SharedStorage){
		"errors":       func(store *clustertest.SharedStorage) { store.Fail(errors.New("the store is away")) },
		"write errors": func(store *clustertest.SharedStorage) { store.FailWrites(errors.New("read-only")) },
		"no answer":    (*clustertest.SharedStorage).Hang,
		"full":         func(store *clustertest.SharedStorage) { store.Fill(true) },
	}, "errors") {
		t.Run(name, func(t *testing.T) {
			onSharedStore(t, with(), func(t *testing.T, s *system) {
				s.leave("backend", "t")
				devices := []*mqtttest.Client{s.connect(0, "a"), s.connect(1, "b"), s.connect(2, "c")}
				fail(s.shared)
				time.Sleep(15 * time.Second)
				for _, c := range devices {
					c.Send(numbered(1, 1))
				}
				for _, c := range devices {
					requireHeld(c, 20*time.Second)
				}
				s.shared.Fail(nil)
				s.shared.FailWrites(nil)
				s.shared.Resume()
				s.shared.Fill(false)
				for _, c := range devices {
					requireAcks(t, c, 1, 2)
				}
				require.Equal(t, 3, s.connect(0, "backend").Count(time.Second))
			})
		})
	}
}

// The publisher's node has not noticed yet that the store is full.
func TestFullSharedStoreGivesNoFinalAnswer(t *testing.T) {
	onSharedStore(t, with(), func(t *testing.T, s *system) {
		s.leave("backend", "t")
		c := s.connect(1, "device")
		s.shared.Fill(true)
		for n := 1; n < 10_000; n++ {
			c.Send(numbered(1, n))
			answer, _ := c.Read(time.Second)
			ack, ok := answer.(*packets.PubAck)
			if !ok {
				return
			}
			require.Equal(t, packets.Success, ack.ReasonCode)
			time.Sleep(10 * time.Millisecond)
		}
		require.Fail(t, "the store does not fill")
	})
}
