package brokertest

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// TestReleasedIdentifierIsStored checks that PUBCOMP waits while the disk is full. Otherwise the
// store would still have the packet identifier after a restart, and the client's next message with
// it would be taken for a duplicate.
func TestReleasedIdentifierIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(&run{Storage: store}))
		sub, _ := connectWith(t, b, lasting("sub", true))
		sub.Subscribe(2, "t")
		pub, _ := connectWith(t, b, lasting("pub", true))
		pub.Send(&packets.Publish{QoS: 2, PacketID: 1, TopicName: "t", Payload: []byte("first")})
		pub.Expect(packets.TypePubRec)
		sub.ExpectPublish("t", "first")
		sub.Disconnect()
		synctest.Wait()
		store.set(nil, errDiskFull)
		pub.Send(&packets.PubRel{PacketID: 1})
		pub.ExpectNothing(time.Minute)
		stop(t, b)

		store.set(nil, nil) // there is room again
		b = start(t, shoal.WithStorage(&run{Storage: store}))
		sub, _ = connectWith(t, b, lasting("sub", false))
		pub, _ = connectWith(t, b, lasting("pub", false))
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
	if testing.Short() {
		t.Skip("slow with the race detector")
	}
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
			p := lasting("device"+strconv.Itoa(i), false)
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
		pub, _ := connectWith(t, b, lasting("pub", true))
		pub.Send(&packets.Publish{QoS: 2, PacketID: 1, TopicName: "t"})
		pub.Expect(packets.TypePubRec)
		gate := make(chan struct{})
		store.set(gate, nil) // a commit takes a moment
		for range 2 {
			pub.Send(&packets.PubRel{PacketID: 1})
			pub.ExpectNothing(time.Minute)
			pub.Close()
			pub, _ = connectWith(t, b, lasting("pub", false))
		}
		store.set(nil, nil)
		close(gate)
		pub.Send(&packets.PubRel{PacketID: 1})
		pub.Expect(packets.TypePubComp)
	})
}
