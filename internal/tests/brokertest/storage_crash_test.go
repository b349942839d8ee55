package brokertest

import (
	"context"
	"math"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// TestAckOfABatchedMessageWaitsForItsOwnCommit checks guarantee 2 when several messages queue up
// while the store writes an earlier one: the end of that earlier commit acknowledges none of them.
// Then the process is killed, and what was acknowledged is still there.
func TestAckOfABatchedMessageWaitsForItsOwnCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(&run{Storage: store}))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(1, "t")
		sub.Disconnect()
		synctest.Wait()
		first, second := make(chan struct{}), make(chan struct{})
		defer close(second)
		store.set(first, nil)
		acknowledged := make(chan string, 3)
		for i := range 3 {
			payload := strconv.Itoa(i)
			go func() {
				m := shoal.Message{TopicName: "t", QoS: 1, Payload: []byte(payload)}
				if b.Publish(t.Context(), m) == nil {
					acknowledged <- payload
				}
			}()
			synctest.Wait() // message 0 is being written, 1 and 2 queue up behind it
		}
		store.set(second, nil)
		close(first) // the store has message 0, and nothing else
		synctest.Wait()
		n := len(acknowledged)
		t.Logf("%d messages were acknowledged", n)
		b = start(t, shoal.WithStorage(&run{Storage: store.Store}))
		sub, _ = connectWith(t, b, persistent("sub", false))
		for range n {
			sub.Expect(packets.TypePublish)
		}
	})
}

// TestNothingUnstoredLeavesAfterARestart is TestNothingUnstoredLeaves for a session that was
// restored.
func TestNothingUnstoredLeavesAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(&run{Storage: store}))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(2, "t")
		sub.Disconnect()
		stop(t, b)

		process := &run{Storage: store}
		b = start(t, shoal.WithStorage(process))
		sub, _ = connectWith(t, b, persistent("sub", false))
		sub.Manual = true
		pub := connect(t, b, "pub")
		synctest.Wait()
		gate := make(chan struct{})
		defer close(gate)
		store.set(gate, nil)
		pub.PublishAsync(&packets.Publish{QoS: 2, TopicName: "t", Payload: []byte("m")})
		sub.ExpectNothing(time.Second)
	})
}

// TestRestartsDoNotProlongASession checks that a session ends after its Session Expiry Interval if
// the broker was killed while the client was connected, however often the broker restarts after it.
func TestRestartsDoNotProlongASession(t *testing.T) {
	kills(t, func(t *testing.T, restart func() *shoal.Broker) {
		b := restart()
		c, _ := connectWith(t, b, &packets.Connect{
			ClientID:   "gone for good",
			Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(100))},
		})
		c.Subscribe(1, "t")
		for range 10 {
			b = restart()
			synctest.Sleep(time.Minute)
		}
		require.Zero(t, b.Metrics().Sessions)
	})
}

// TestExpiredRetainedMessagesLeaveTheStore checks that the store does not grow forever if retained
// messages with a Message Expiry Interval are published to new topics again and again.
func TestExpiredRetainedMessagesLeaveTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		b := start(t, shoal.WithStorage(&run{Storage: store}))
		pub := connect(t, b, "pub")
		for i := range 100 {
			pub.PublishWith(&packets.Publish{
				QoS: 1, Retain: true, TopicName: "job/" + strconv.Itoa(i), Payload: []byte("m"),
				Properties: packets.Properties{MessageExpiryInterval: packets.Some(uint32(10))},
			})
		}
		synctest.Sleep(time.Hour)
		require.Zero(t, b.Metrics().RetainedMessages)
		stop(t, b)
		b = start(t, shoal.WithStorage(&run{Storage: store}))
		time.Sleep(time.Hour)
		stop(t, b)
		left := 0
		require.NoError(t, store.Scan(t.Context(), "retained", nil, func(_, _ []byte) error {
			left++
			return nil
		}))
		require.Zero(t, left)
	})
}

// slowScan is a store that needs a moment to read each session, as one on a disk does.
type slowScan struct{ *run }

func (s slowScan) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	time.Sleep(time.Millisecond)
	return s.run.Scan(ctx, space, from, fn)
}

// TestGroupKeepsWhatAnExpiredMemberHadOverARestart checks that another member of a shared group
// gets the messages of one whose session expires while the broker is stopped, as it does if the
// broker runs.
func TestGroupKeepsWhatAnExpiredMemberHadOverARestart(t *testing.T) {
	for name, stopped := range map[string]bool{"running": false, "stopped": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := memory.New()
				b := start(t, shoal.WithStorage(slowScan{&run{Storage: store}}))
				member := func(id string, expiry uint32, clean bool) *mqtttest.Client {
					c, _ := connectWith(t, b, &packets.Connect{
						ClientID: id, CleanStart: clean,
						Properties: packets.Properties{SessionExpiryInterval: packets.Some(expiry)},
					})
					return c
				}
				short := member("a", 60, true)
				short.Subscribe(1, "$share/g/t")
				short.Disconnect()
				pub := connect(t, b, "pub")
				require.Equal(t, packets.Success, pub.Publish(1, "t", "m"))
				pub.Disconnect()
				long := member("b", 3600, true) // joins, and goes away again
				long.Manual = true
				long.Subscribe(1, "$share/g/t")
				long.Disconnect()
				synctest.Wait()
				if stopped {
					stop(t, b)
				}
				time.Sleep(2 * time.Minute)
				if stopped {
					b = start(t, shoal.WithStorage(slowScan{&run{Storage: store}}))
				}
				time.Sleep(time.Second)
				require.Equal(t, 1, b.Metrics().Sessions)
				long = member("b", 3600, false)
				long.ExpectPublish("t", "m")
			})
		})
	}
}

// TestWillOfACrashComesBeforeItsClientIsBack checks that a device that reconnects as soon as the
// broker runs again after a crash, and publishes that it is online, is not offline for everybody
// else because of the will of its last connection.
func TestWillOfACrashComesBeforeItsClientIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const devices = 50
		store := memory.New()
		rights := shoal.WithAuthenticator(door{allow: func(*shoal.AccessRequest) error {
			time.Sleep(time.Millisecond) // as a database or a web server
			return nil
		}})
		device := func(i int) *packets.Connect {
			p := persistent("device"+strconv.Itoa(i), false)
			p.Will = &packets.Will{
				TopicName: "status/" + strconv.Itoa(i), Payload: []byte("offline"),
				QoS: 1, Retain: true,
			}
			return p
		}
		online := func(i int) *packets.Publish {
			return &packets.Publish{
				QoS: 1, Retain: true, TopicName: "status/" + strconv.Itoa(i),
				Payload: []byte("online"),
			}
		}
		last := &run{Storage: store}
		b := startWith(t, rights, shoal.WithStorage(last))
		for i := range devices {
			c, _ := connectWith(t, b, device(i))
			c.PublishWith(online(i))
		}
		last.killed.Store(true)

		l, dial := inMemory(t)
		b, err := shoal.New(rights, shoal.WithStorage(&run{Storage: store}), shoal.WithListener(l))
		require.NoError(t, err)
		started := make(chan error, 1)
		go func() { started <- b.Start(t.Context()) }()
		defer stop(t, b)
		for i := range devices { // they try to connect all the time
			nc, err := dial(t.Context())
			require.NoError(t, err)
			c := mqtttest.New(t, nc, packets.V5)
			require.True(t, c.Connect(device(i)).SessionPresent)
			c.PublishWith(online(i))
		}
		require.NoError(t, <-started)
		time.Sleep(time.Minute)
		offline := 0
		all, err := b.Retained("status/+")
		require.NoError(t, err)
		require.Len(t, all, devices)
		for _, m := range all {
			if string(m.Payload) != "online" {
				offline++
			}
		}
		require.Zero(t, offline, "devices that are connected, and offline for everybody else")
	})
}

// TestMemberOfAGroupSurvivesTwoRestarts checks that a persistent session with a shared subscription
// keeps its messages and its other subscriptions, however often the broker restarts.
func TestMemberOfAGroupSurvivesTwoRestarts(t *testing.T) {
	kills(t, func(t *testing.T, restart func() *shoal.Broker) {
		b := restart()
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(1, "$share/g/jobs")
		sub.Subscribe(1, "news")
		sub.Disconnect()
		pub := connect(t, b, "pub")
		require.Equal(t, packets.Success, pub.Publish(1, "news", "1"))
		require.Equal(t, packets.Success, pub.Publish(1, "jobs", "2"))
		for range 2 {
			b = restart()
			time.Sleep(time.Second)
			assert.Equal(t, 2, b.Metrics().Subscriptions)
		}
		sub, ack := connectWith(t, b, persistent("sub", false))
		require.True(t, ack.SessionPresent)
		sub.ExpectPublish("news", "1")
		sub.ExpectPublish("jobs", "2")
	})
}

// TestBrokerStartsWhateverItsClientsHaveSubscribedTo checks that the broker starts again if a
// stored session has more subscriptions than Limits.Subscriptions: its client may have more by its
// own ClientLimits, or the limit has been reduced.
func TestBrokerStartsWhateverItsClientsHaveSubscribedTo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		begin := func() *shoal.Broker {
			b, err := shoal.New(shoal.WithStorage(store),
				shoal.WithLimits(shoal.Limits{Subscriptions: 2}),
				shoal.WithAuthenticator(door{enter: func(c *shoal.Credentials) (*shoal.Principal, error) {
					return &shoal.Principal{
						Name: c.ClientID, Limits: &shoal.ClientLimits{Subscriptions: 100},
					}, nil
				}}))
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			return b
		}
		b := begin()
		c, _ := connectWith(t, b, persistent("backend", true))
		for i := range 3 {
			c.Subscribe(1, "t/"+strconv.Itoa(i))
		}
		stop(t, b)
		stop(t, begin())
	})
}

// dying is a store whose process is killed just after the first large commit.
type dying struct{ *run }

func (d dying) Commit(ctx context.Context, ops []shoal.Op) error {
	err := d.run.Commit(ctx, ops)
	size := 0
	for i := range ops {
		size += len(ops[i].Value)
	}
	if size > 1<<20 {
		d.killed.Store(true)
	}
	return err
}

// TestLargeMessageComesOnceOverACrash checks that a QoS 2 message comes once if the broker is
// killed after a commit, although the message takes more space in the store than one commit usually
// has, because it has many subscribers.
func TestLargeMessageComesOnceOverACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const subscribers = 12
		store := memory.New()
		b := start(t, shoal.WithStorage(dying{&run{Storage: store}}))
		for i := range subscribers {
			c, _ := connectWith(t, b, persistent(strconv.Itoa(i), true))
			c.Subscribe(2, "t")
			c.Disconnect()
		}
		pub, _ := connectWith(t, b, persistent("pub", true))
		m := &packets.Publish{QoS: 2, PacketID: 1, TopicName: "t", Payload: make([]byte, 900<<10)}
		pub.Send(m)
		time.Sleep(time.Second)

		b = start(t, shoal.WithStorage(&run{Storage: store}))
		pub, _ = connectWith(t, b, persistent("pub", false))
		m.Dup = true
		pub.Send(m)
		pub.Expect(packets.TypePubRec)
		for i := range subscribers {
			c, _ := connectWith(t, b, persistent(strconv.Itoa(i), false))
			c.Expect(packets.TypePublish)
			c.ExpectQuiet()
			c.Disconnect()
		}
	})
}

// TestReleasedIdentifierIsStoredWhateverTheDurability checks that a QoS 2 message that is published
// after a crash is not taken for one from before. So PUBCOMP, which frees the packet identifier,
// waits for the store also with DurabilityMemory.
func TestReleasedIdentifierIsStoredWhateverTheDurability(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store),
			shoal.WithDurability(shoal.Durabilities{Broker: shoal.DurabilityMemory}))
		pub, _ := connectWith(t, b, persistent("pub", true))
		pub.Send(&packets.Publish{QoS: 2, PacketID: 1, TopicName: "t"})
		pub.Expect(packets.TypePubRec)
		synctest.Wait()
		gate := make(chan struct{})
		store.set(gate, nil)
		pub.Send(&packets.PubRel{PacketID: 1})
		pub.ExpectNothing(time.Second)
		close(gate)
		pub.Expect(packets.TypePubComp)
	})
}

// TestSessionIsForgottenBeforeTheNextBegins checks that a client whose session has ended is not
// told that it has a new one before the store has forgotten the old one. Otherwise the client would
// find the old one after a crash, and could lose a message whose packet identifier is in use there.
func TestSessionIsForgottenBeforeTheNextBegins(t *testing.T) {
	for name, clean := range map[string]bool{"Clean Start": true, "DISCONNECT": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := &gated{Store: memory.New()}
				b := start(t, shoal.WithStorage(store))
				c, _ := connectWith(t, b, persistent("c", true))
				c.Subscribe(1, "old")
				synctest.Wait()
				gate := make(chan struct{})
				store.set(gate, nil)
				if !clean {
					c.Send(&packets.Disconnect{Properties: packets.Properties{
						SessionExpiryInterval: packets.Some(uint32(0)),
					}})
				}
				next := dial(t, b, packets.V5)
				next.Send(persistent("c", clean))
				next.ExpectNothing(time.Second)
				close(gate)
				require.False(t, mqtttest.Expect[*packets.ConnAck](next).SessionPresent)
			})
		})
	}
}

// TestRetainedMessageIsStoredWhateverItsQoSBecomes checks that a retained message with QoS 1 is not
// acknowledged before it is stored if an interceptor has made it a message with QoS 0.
func TestRetainedMessageIsStoredWhateverItsQoSBecomes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store),
			shoal.WithHook(onPublish(func(e *shoal.PublishEvent) error {
				e.Message.QoS = 0
				return nil
			})))
		pub := connect(t, b, "pub")
		gate := make(chan struct{})
		store.set(gate, nil)
		pub.Send(&packets.Publish{
			QoS: 1, Retain: true, PacketID: 1, TopicName: "t", Payload: []byte("m"),
		})
		pub.ExpectNothing(time.Second)
		close(gate)
		pub.Expect(packets.TypePubAck)
	})
}

// TestWillComesOnceHoweverSlowOthersAre checks that the queue of one subscriber does not keep a
// will in the store: a crash would publish it again, to subscribers that have forgotten it.
func TestWillComesOnceHoweverSlowOthersAre(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		process := &run{Storage: store}
		b := start(t, shoal.WithStorage(process),
			shoal.WithLimits(shoal.Limits{QueuedMessages: 4}))
		quick, _ := connectWith(t, b, persistent("quick", true))
		quick.Subscribe(2, "w/#")
		slow := slowMember(t, b, "slow")
		slow.Subscribe(1, "#")
		for range 4 {
			require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "x", QoS: 1}))
		}
		will := withWill("c", 0, 0)
		will.Will.QoS = 2
		c, _ := connectWith(t, b, will)
		c.Close()
		quick.ExpectPublish("w/c", "will")
		completeExchanges(quick)
		process.killed.Store(true)

		b = start(t, shoal.WithStorage(&run{Storage: store}))
		quick, _ = connectWith(t, b, persistent("quick", false))
		time.Sleep(time.Minute)
		quick.ExpectQuiet()
	})
}

// completeExchanges lets a client complete its exchanges.
func completeExchanges(c *mqtttest.Client) {
	for range 5 {
		c.Quiesce()
		time.Sleep(time.Millisecond)
	}
}

// slowMember connects a client that gets one message, and does not acknowledge it.
func slowMember(t *testing.T, b *shoal.Broker, id string) *mqtttest.Client {
	t.Helper()
	p := persistent(id, false)
	p.Properties.ReceiveMaximum = packets.Some(uint16(1))
	c, _ := connectWith(t, b, p)
	c.Manual = true
	return c
}

func TestSessionHasItsUserWhenTheBrokerCrashesAfterConnAck(t *testing.T) {
	for _, expiry := range []uint32{3600, math.MaxUint32} {
		for _, wasAnonymous := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				as := func(user string) *packets.Connect {
					p := &packets.Connect{ClientID: "door", UserName: packets.Some(user)}
					p.Properties.SessionExpiryInterval = packets.Some(expiry)
					return p
				}
				store := memory.New()
				if wasAnonymous { // the first user gets such a session
					b := start(t, shoal.WithStorage(&run{Storage: store}))
					connectWith(t, b, as(""))
					stop(t, b)
				}
				process := &run{Storage: store}
				b := startWith(t, shoal.WithAuthenticator(door{}), shoal.WithStorage(slowly{process}))
				connectWith(t, b, as("ann"))
				process.killed.Store(true)

				b = startWith(t, shoal.WithAuthenticator(door{}), shoal.WithStorage(&run{Storage: store}))
				assert.Equal(t, packets.NotAuthorized, dial(t, b, packets.V5).TryConnect(as("bob")).ReasonCode,
					"expiry %d, anonymous before: %t", expiry, wasAnonymous)
				assert.True(t, dial(t, b, packets.V5).TryConnect(as("ann")).SessionPresent)
			})
		}
	}
}
