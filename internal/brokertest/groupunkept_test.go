package brokertest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// TestGroupOfClientsWithoutASessionWhileTheStoreFails checks that a message for a shared group is
// either delivered or refused while the store fails, but not both: its publisher would send a
// refused one again and again. The sessions of the members end with their connections.
func TestGroupOfClientsWithoutASessionWhileTheStoreFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		member := connect(t, b, "member")
		member.Subscribe(1, "$share/g/t")
		pub := connect(t, b, "pub")
		fails(t, b, store)
		refused := pub.Publish(1, "t", "job").IsError()
		member.Quiesce()
		require.Equal(t, refused, len(member.Stashed()) == 0)
		store.set(nil, nil)
		time.Sleep(10 * time.Second) // of the bubble
		require.Equal(t, packets.Success, pub.Publish(1, "t", "again"))
		member.ExpectPublish("t", "again")
	})
}
