package peer

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// refusing refuses the batch "refused". It does not return from the batch "waits" before heard is
// closed, as a broker that waits until the sender has heard of a refusal.
type refusing struct {
	undecided
	heard chan struct{}
	got   chan string
}

func (r *refusing) Receive(_ string, batch []byte, accepted func(error)) {
	r.got <- string(batch)
	switch string(batch) {
	case "refused":
		accepted(errors.New("no room"))
		return
	case "waits":
		<-r.heard
	}
	accepted(nil)
}

// The stream breaks with an acknowledgement on its way, while Receive waits until the sender has
// that acknowledgement. The next stream repeats it, although Receive has not returned. The other
// batches then arrive once and in order.
func TestRefusalArrivesWhileReceiveWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New(1)
		a, _ := start(t, net.Host("a"), "a", 1)
		defer a.Close()
		r := &refusing{heard: make(chan struct{}), got: make(chan string, 10)}
		b := startWith(t, net.Host("b"), "b", 2, r)
		defer b.Close()
		hear := sync.OnceFunc(func() { close(r.heard) })
		defer hear()
		a.SetAddress("b", "b:9946")
		a.NodeUp("b")
		results := make(chan error, 10)
		forward := func(batch string) {
			a.Forward("b", []byte(batch), func(err error) { results <- err })
		}
		forward("first")
		require.NoError(t, <-results)
		net.Cut("b", "a")
		for _, batch := range []string{"refused", "waits", "same frame"} {
			forward(batch)
		}
		time.Sleep(time.Second)
		require.Empty(t, results)
		net.ResetStreams("a", "b")
		net.Heal()
		forward("last")
		time.Sleep(time.Minute)
		require.Len(t, results, 1)
		require.ErrorContains(t, <-results, "no room")
		require.Len(t, r.got, 3, "Receive is not called again before it has returned")

		hear()
		for range 3 {
			require.NoError(t, <-results)
		}
		for _, want := range []string{"first", "refused", "waits", "same frame", "last"} {
			require.Equal(t, want, <-r.got)
		}
		require.Empty(t, r.got)
	})
}

// A Hello that is refused changes nothing. Otherwise a third process with the node's name would
// displace the sequence of the present one, whose batches would then be received again.
func TestRefusedHelloChangesNothing(t *testing.T) {
	in := new(inbound)
	enter := func(boot, link uint64) (stream, error) {
		return in.enter(&peerpb.Hello{Boot: boot, Link: link, First: 1})
	}
	_, err := enter(1, 2)
	require.NoError(t, err)
	present, err := enter(2, 1)
	require.NoError(t, err)
	_, err = enter(1, 1)
	require.Error(t, err)
	require.Same(t, present.epoch, in.epoch)
	select {
	case <-present.replaced:
		t.Error("the present stream was ended")
	default:
	}
}
