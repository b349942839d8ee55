package peer

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// undecided leaves it to the test to accept or refuse what it receives.
type undecided struct {
	sink
	answers chan func(error)
}

func (u *undecided) Receive(_ string, _ []byte, accepted func(error)) { u.answers <- accepted }

// A node refuses very many batches at once, for example because its store has failed. The sender
// gets each refusal, even if the link breaks at this moment. Otherwise it would acknowledge
// messages that nobody has.
func TestEachRefusalReachesTheSender(t *testing.T) {
	for _, breaks := range []bool{false, true} {
		t.Run(fmt.Sprint("link breaks: ", breaks), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const batches = 1000
				net := memnet.New(1)
				a, _ := start(t, net.Host("a"), "a", 1)
				defer a.Close()
				u := &undecided{answers: make(chan func(error), batches)}
				b := startWith(t, net.Host("b"), "b", 2, u)
				defer b.Close()
				a.SetAddress("b", "b:9946")
				a.NodeUp("b")
				results := make(chan error, batches)
				for range batches {
					a.Forward("b", []byte("x"), func(err error) { results <- err })
				}
				first := <-u.answers
				if breaks {
					net.Cut("b", "a")
				}
				for range batches - 1 {
					(<-u.answers)(errors.New("the store has failed"))
				}
				first(errors.New("the store has failed"))
				time.Sleep(time.Second)
				if breaks {
					require.Empty(t, results)
					net.ResetStreams("a", "b")
					net.Heal()
				}
				for i := range batches {
					require.Error(t, <-results, "batch %d was refused", i)
				}
			})
		})
	}
}

// Refusals are kept until much more has arrived. An acknowledgement looks only at those of which
// its stream has not told the sender yet, so that it does not take longer and longer while many
// batches are refused.
func TestAcknowledgementsLookAtNewRefusalsOnly(t *testing.T) {
	e := &epoch{wake: make(chan struct{}, 1), batches: syncx.ProgressAfter(0)}
	stream, _ := e.beginStream(0)
	for seq := uint64(1); seq <= 100; seq++ {
		e.begin(stream, seq, 1)
		if seq != 50 {
			e.finish(seq, errors.New("no room"))
		}
	}
	require.Len(t, e.ack(stream).Refused, 99)
	require.Empty(t, e.refused.unsent)
	e.finish(50, errors.New("no room"))
	require.Len(t, e.ack(stream).Refused, 1)
	next, _ := e.beginStream(0)
	require.Nil(t, e.ack(stream), "the old stream must not take what the new one has to say")
	require.Len(t, e.ack(next).Refused, 100)
	require.False(t, e.begin(stream, 101, 1), "the sender repeats this batch on the new stream")
}

// refusing refuses the batch "refused". It does not return from the batch "waits" before heard is
// closed, as a broker that waits until the sender has received a refusal.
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

// A node was replaced by another process with its name, because it could not be reached. When it
// is back, both call the others, who get nothing twice.
func TestReplacedProcessComesBack(t *testing.T) {
	pair(t, func(n *memnet.Network, a, _ *Mesh, sb *sink) {
		require.NoError(t, send(a, "b", "before"))
		n.Isolate("a")
		time.Sleep(time.Minute)
		next, _ := start(t, n.Host("next"), "a", 3)
		defer next.Close()
		next.SetAddress("b", "b:9946")
		next.NodeUp("b")
		sb.hold(true)
		next.Forward("b", []byte("once"), func(error) {})
		time.Sleep(time.Second)
		n.Heal()
		a.Forward("b", []byte("late"), func(error) {})
		time.Sleep(10 * time.Second)
		sb.hold(false)
		require.NoError(t, send(next, "b", "after"))
		require.Equal(t, []string{"before", "once", "late", "after"}, sb.got)
	})
}
