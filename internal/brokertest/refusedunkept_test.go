package brokertest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// TestPublisherStaysConnectedWhileTheStoreFails checks that a client is not disconnected because
// several of its messages are refused. Their answers wait behind a PUBCOMP, which waits for the
// store. Messages that need no store are delivered meanwhile.
func TestPublisherStaysConnectedWhileTheStoreFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(&run{Storage: store}))
		sub := connect(t, b, "sub")
		sub.Subscribe(0, "unstored")
		pub, _ := connectWith(t, b, lasting("pub", true))
		pub.Send(&packets.Publish{QoS: 2, PacketID: 1, TopicName: "t"})
		pub.Expect(packets.TypePubRec)
		synctest.Wait()
		store.set(nil, errDiskFull)
		pub.Send(&packets.PubRel{PacketID: 1})
		time.Sleep(time.Second) // of the bubble
		for id := uint16(2); id < 5; id++ {
			pub.Send(&packets.Publish{QoS: 2, PacketID: id, TopicName: "t"})
		}
		pub.ExpectNothing(time.Minute)
		pub.Send(&packets.Publish{QoS: 1, PacketID: 9, TopicName: "unstored"})
		sub.Expect(packets.TypePublish)
		store.set(nil, nil)
		pub.Expect(packets.TypePubComp)
		for range 3 {
			pub.Expect(packets.TypePubRec)
		}
		pub.Expect(packets.TypePubAck)
	})
}
