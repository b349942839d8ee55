package brokertest

import (
	"context"
	"errors"
	"math"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// gated is a Storage whose Commits can be blocked or fail.
type gated struct {
	*memory.Store
	mu   sync.Mutex
	gate chan struct{} // commits wait for it; nil: open
	err  error
}

func (g *gated) set(gate chan struct{}, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.gate, g.err = gate, err
}

// fail lets the next commit be the first that fails. The start writes the clock in the background,
// so the broker could otherwise learn of the failure before the test's next step.
func (g *gated) fail(err error) {
	synctest.Wait()
	g.set(nil, err)
}

func (g *gated) Commit(ctx context.Context, ops []shoal.Op) error {
	g.mu.Lock()
	gate, err := g.gate, g.err
	g.mu.Unlock()
	if gate != nil {
		<-gate
	}
	if err != nil {
		return err
	}
	return g.Store.Commit(ctx, ops)
}

// TestAckAfterStored checks guarantee 2: nothing is acknowledged before it is stored, and
// acknowledgements keep their order.
func TestAckAfterStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(2, "kept")
		pub := connect(t, b, "pub")
		gate := make(chan struct{})
		store.set(gate, nil)
		ids := make([]uint16, 4)
		for i, topic := range []string{"kept", "nowhere", "kept", "nowhere"} {
			p := &packets.Publish{QoS: packets.QoS(1 + i/2), TopicName: topic, Payload: []byte("m")}
			pub.PublishAsync(p)
			ids[i] = p.PacketID
		}
		// A QoS 2 message that is repeated before its acknowledgement gets only one.
		pub.Send(&packets.Publish{
			QoS: 2, Dup: true, PacketID: ids[2], TopicName: "kept",
			Payload: []byte("m"),
		})
		pub.ExpectNothing(time.Second)
		store.set(nil, nil)
		close(gate)
		for i, id := range ids {
			if i < 2 {
				require.Equal(t, id, mqtttest.Expect[*packets.PubAck](pub).PacketID)
			} else {
				require.Equal(t, id, mqtttest.Expect[*packets.PubRec](pub).PacketID)
			}
		}
		pub.ExpectQuiet()
		sub.ExpectPublish("kept", "m")
		sub.ExpectPublish("kept", "m")
		sub.ExpectQuiet()
	})
}

// TestPubCompAfterStored checks that a PUBCOMP is sent only when the end of the exchange is stored,
// because the client then reuses the packet identifier. A QoS 2 message for a persistent session is
// sent only when it is stored, because its publisher would otherwise send it again after a crash.
func TestPubCompAfterStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(2, "t")
		pub, _ := connectWith(t, b, persistent("pub", true))
		pub.Send(&packets.Publish{QoS: 2, PacketID: 9, TopicName: "t", Payload: []byte("m")})
		pub.Expect(packets.TypePubRec)
		sub.ExpectPublish("t", "m")
		synctest.Wait()
		sub.ExpectQuiet() // its exchange is over
		synctest.Wait()
		gate := make(chan struct{})
		store.set(gate, nil)
		pub.Send(&packets.PubRel{PacketID: 9})
		connect(t, b, "other").PublishAsync(&packets.Publish{
			QoS: 2, TopicName: "t",
			Payload: []byte("later"),
		})
		pub.ExpectNothing(time.Second)
		sub.ExpectNothing(time.Second)
		store.set(nil, nil)
		close(gate)
		pub.Expect(packets.TypePubComp)
		sub.ExpectPublish("t", "later")
	})
}

// TestPubRelNotStored checks what happens if the change of a PUBREC cannot be stored: the
// connection is closed, because the client would wait for its PUBREL, and gets it on the next
// connection.
func TestPubRelNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Manual = true
		sub.Subscribe(2, "t")
		require.Equal(t, packets.Success, connect(t, b, "pub").Publish(2, "t", "m"))
		id := sub.ExpectPublish("t", "m").PacketID
		store.fail(errors.New("disk full"))
		sub.Send(&packets.PubRec{PacketID: id})
		require.Equal(t, packets.ImplementationSpecificError,
			mqtttest.Expect[*packets.Disconnect](sub).ReasonCode)
		sub.ExpectClosed()
		store.set(nil, nil)
		sub, _ = connectWith(t, b, persistent("sub", false))
		sub.Manual = true
		require.Equal(t, id, mqtttest.Expect[*packets.PubRel](sub).PacketID)
	})
}

// TestPubRelOfTheLastConnectionWaitsForItsPubRec checks [MQTT-4.3.3-4] after a reconnect: the
// PUBREL waits until the change of the PUBREC is stored. Otherwise the PUBLISH could be sent again
// after a crash, to a client that has released the packet identifier.
func TestPubRelOfTheLastConnectionWaitsForItsPubRec(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		sub, _ := connectWith(t, b, neverExpiring("sub"))
		sub.Manual = true
		sub.Subscribe(2, "t")
		require.Equal(t, packets.Success, connect(t, b, "pub").Publish(2, "t", "m"))
		id := sub.ExpectPublish("t", "m").PacketID
		gate := make(chan struct{})
		store.set(gate, nil)
		sub.Send(&packets.PubRec{PacketID: id})
		synctest.Wait()
		sub, _ = connectWith(t, b, neverExpiring("sub"))
		sub.Manual = true
		sub.ExpectNothing(time.Second)
		store.set(nil, nil)
		close(gate)
		require.Equal(t, id, mqtttest.Expect[*packets.PubRel](sub).PacketID)
	})
}

// TestPubRecsThatWaitAreBounded checks that the broker stops reading from a client that sends
// PUBRECs faster than the store saves them, and that the PUBRELs are in order [MQTT-4.6.0-4].
func TestPubRecsThatWaitAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store), shoal.WithLimits(shoal.Limits{ReceiveMaximum: 2}))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Manual = true
		sub.Subscribe(2, "t")
		require.Equal(t, packets.Success, connect(t, b, "pub").Publish(2, "t", "m"))
		first := sub.ExpectPublish("t", "m").PacketID
		gate := make(chan struct{})
		store.set(gate, nil)
		const more = 5 // that are about nothing
		for id := first; id <= first+more; id++ {
			sub.Send(&packets.PubRec{PacketID: id})
			synctest.Wait()
		}
		sub.Send(&packets.PingReq{})
		sub.ExpectNothing(time.Second)
		store.set(nil, nil)
		close(gate)
		// The broker reads on after the first PUBREL. A PINGRESP does not wait for the store, so it
		// may overtake the others.
		require.Equal(t, first, mqtttest.Expect[*packets.PubRel](sub).PacketID)
		last := first
		for range more + 1 {
			if p := sub.Next(); p.Type() != packets.TypePingResp {
				last++
				want := &packets.PubRel{PacketID: last, ReasonCode: packets.PacketIdentifierNotFound}
				require.Equal(t, want, p)
			}
		}
		require.Equal(t, first+more, last)
	})
}

// TestNothingUnstoredLeaves checks that a QoS 2 message is sent only after it was stored. Otherwise
// a restarted broker would not know of it, and could use its packet identifier for another message.
func TestNothingUnstoredLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(2, "t")
		store.fail(errors.New("disk full"))
		pub := connect(t, b, "pub")
		pub.PublishAsync(&packets.Publish{QoS: 2, TopicName: "t", Payload: []byte("m")})
		pub.ExpectDisconnect(packets.ImplementationSpecificError) // rather than that it is told that nobody has it
		sub.ExpectNothing(5 * time.Second)
		store.set(nil, nil)
		sub.ExpectPublish("t", "m")
		sub.ExpectQuiet()
	})
}

// TestRepeatedWhilePending repeats a QoS 2 message on a new connection while the store is still
// writing the first one.
func TestRepeatedWhilePending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(2, "t")
		pub, _ := connectWith(t, b, neverExpiring("pub"))
		gate := make(chan struct{})
		store.set(gate, nil)
		p := &packets.Publish{QoS: 2, PacketID: 5, TopicName: "t", Payload: []byte("m")}
		pub.Send(p)
		pub.ExpectNothing(time.Second)
		pub, ack := connectWith(t, b, neverExpiring("pub"))
		require.True(t, ack.SessionPresent)
		p.Dup = true
		pub.Send(p)
		pub.ExpectNothing(time.Second)
		store.set(nil, nil)
		close(gate)
		require.EqualValues(t, 5, mqtttest.Expect[*packets.PubRec](pub).PacketID)
		pub.ExpectQuiet()
		pub.Send(&packets.PubRel{PacketID: 5})
		pub.Expect(packets.TypePubComp)
		sub.ExpectPublish("t", "m")
		sub.ExpectQuiet()
	})
}

// TestReleasedIdentifierIsStored checks that PUBCOMP waits while the disk is full. Otherwise the
// store would still have the packet identifier after a restart, and the client's next message with
// it would be taken for a duplicate.
func TestReleasedIdentifierIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(&run{Storage: store}))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(2, "t")
		pub, _ := connectWith(t, b, persistent("pub", true))
		pub.Send(&packets.Publish{QoS: 2, PacketID: 1, TopicName: "t", Payload: []byte("first")})
		pub.Expect(packets.TypePubRec)
		sub.ExpectPublish("t", "first")
		sub.Disconnect()
		synctest.Wait()
		store.fail(errDiskFull)
		pub.Send(&packets.PubRel{PacketID: 1})
		pub.ExpectNothing(time.Minute)
		stop(t, b)

		store.set(nil, nil) // there is room again
		b = start(t, shoal.WithStorage(&run{Storage: store}))
		sub, _ = connectWith(t, b, persistent("sub", false))
		pub, _ = connectWith(t, b, persistent("pub", false))
		pub.Send(&packets.PubRel{PacketID: 1})
		pub.Expect(packets.TypePubComp)
		pub.Send(&packets.Publish{QoS: 2, PacketID: 1, TopicName: "t", Payload: []byte("second")})
		pub.Expect(packets.TypePubRec)
		pub.Send(&packets.PubRel{PacketID: 1})
		pub.Expect(packets.TypePubComp)
		sub.ExpectPublish("t", "second")
	})
}

// TestStartDoesNotWaitForWills checks that a broker that was killed while many clients with wills
// were connected starts at once, although publishing the wills takes a while.
func TestStartDoesNotWaitForWills(t *testing.T) {
	longtest.Only(t, "it connects 7,000 devices")
	synctest.Test(t, func(t *testing.T) {
		const devices = 7000
		store := memory.New()
		rights := shoal.WithAuthenticator(door{allow: func(*shoal.AccessRequest) error {
			time.Sleep(5 * time.Millisecond) // as a database or a web server
			return nil
		}})
		last := &run{Storage: store}
		b := startWith(t, rights, shoal.WithStorage(last))
		for i := range devices {
			c := dial(t, b, packets.V5)
			p := persistent("device"+strconv.Itoa(i), false)
			p.Will = &packets.Will{
				TopicName: "status/" + strconv.Itoa(i), Payload: []byte("offline"),
			}
			c.Connect(p)
		}
		last.killed.Store(true)

		b, err := shoal.New(rights, shoal.WithStorage(&run{Storage: store}))
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		require.NoError(t, b.Start(ctx))
		stop(t, b)
	})
}

// TestRepeatedPubRelWaitsForTheStore checks the same if the client connects again while the broker
// stores that the identifier is free, and repeats its PUBREL.
func TestRepeatedPubRelWaitsForTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(&run{Storage: store}))
		pub, _ := connectWith(t, b, persistent("pub", true))
		pub.Send(&packets.Publish{QoS: 2, PacketID: 1, TopicName: "t"})
		pub.Expect(packets.TypePubRec)
		gate := make(chan struct{})
		store.set(gate, nil) // a commit takes a moment
		for range 2 {
			pub.Send(&packets.PubRel{PacketID: 1})
			pub.ExpectNothing(time.Minute)
			pub.Close()
			pub, _ = connectWith(t, b, persistent("pub", false))
		}
		store.set(nil, nil)
		close(gate)
		pub.Send(&packets.PubRel{PacketID: 1})
		pub.Expect(packets.TypePubComp)
	})
}

// neverExpiring returns a CONNECT that resumes a session without waiting for the store.
func neverExpiring(id string) *packets.Connect {
	p := persistent(id, false)
	p.Properties.SessionExpiryInterval = packets.Some[uint32](math.MaxUint32)
	return p
}
