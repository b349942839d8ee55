package brokertest

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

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
// killed after a commit, although the message takes more room in the store than one commit usually
// has, because it has many subscribers.
func TestLargeMessageComesOnceOverACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const subscribers = 12
		store := memory.New()
		b := start(t, shoal.WithStorage(dying{&run{Storage: store}}))
		for i := range subscribers {
			c, _ := connectWith(t, b, lasting(strconv.Itoa(i), true))
			c.Subscribe(2, "t")
			c.Disconnect()
		}
		pub, _ := connectWith(t, b, lasting("pub", true))
		m := &packets.Publish{QoS: 2, PacketID: 1, TopicName: "t", Payload: make([]byte, 900<<10)}
		pub.Send(m)
		time.Sleep(time.Second)

		b = start(t, shoal.WithStorage(&run{Storage: store}))
		pub, _ = connectWith(t, b, lasting("pub", false))
		m.Dup = true
		pub.Send(m)
		pub.Expect(packets.TypePubRec)
		for i := range subscribers {
			c, _ := connectWith(t, b, lasting(strconv.Itoa(i), false))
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
		pub, _ := connectWith(t, b, lasting("pub", true))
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
				c, _ := connectWith(t, b, lasting("c", true))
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
				next.Send(lasting("c", clean))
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
		quick, _ := connectWith(t, b, lasting("quick", true))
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
		settled(quick)
		process.killed.Store(true)

		b = start(t, shoal.WithStorage(&run{Storage: store}))
		quick, _ = connectWith(t, b, lasting("quick", false))
		time.Sleep(time.Minute)
		quick.ExpectQuiet()
	})
}

// settled lets a client complete its exchanges.
func settled(c *mqtttest.Client) {
	for range 5 {
		c.Quiesce()
		time.Sleep(time.Millisecond)
	}
}

// slowMember connects a client that gets one message, and does not acknowledge it.
func slowMember(t *testing.T, b *shoal.Broker, id string) *mqtttest.Client {
	t.Helper()
	p := lasting(id, false)
	p.Properties.ReceiveMaximum = packets.Some(uint16(1))
	c, _ := connectWith(t, b, p)
	c.Manual = true
	return c
}
