package peer

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// After a frame was sent, the link no longer refers to its batches, which may be large.
func TestSentFrameIsReleased(t *testing.T) {
	l := newLink(t.Context(), nil, 1)
	for range 3 {
		l.push(make([]byte, 10), nil)
	}
	var f peerpb.Frame
	require.True(t, l.fill(&f))
	require.Len(t, f.Batches, 3)
	require.False(t, l.fill(&f))
	for _, b := range f.Batches[:cap(f.Batches)] {
		require.Nil(t, b)
	}
}

// random accepts and refuses batches in random order. A batch is refused if its number is odd.
type random struct {
	sink
	mu      sync.Mutex
	rng     *rand.Rand
	got     []string
	waiting []func()
}

func (r *random) Receive(_ string, batch []byte, accepted func(error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.got = append(r.got, string(batch))
	var err error
	if (batch[len(batch)-1]-'0')%2 == 1 {
		err = errors.New("odd")
	}
	r.waiting = append(r.waiting, func() { accepted(err) })
}

// answer answers some batches, but not the first one that waits, unless all is set.
func (r *random) answer(all bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rng.Shuffle(len(r.waiting)-1, func(i, k int) {
		r.waiting[i+1], r.waiting[k+1] = r.waiting[k+1], r.waiting[i+1]
	})
	n := 1 + r.rng.IntN(len(r.waiting))
	if all {
		n = 0
	}
	for _, fn := range r.waiting[n:] {
		fn()
	}
	r.waiting = r.waiting[:n]
}

// A batch that is not finished delays the results of no others. Each caller gets the result of its
// batch exactly once, whatever happens to the connections.
func TestBatchesFinishInAnyOrder(t *testing.T) {
	for seed := range longtest.Or[uint64](t, 4, 20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const rounds, perRound = 40, 30
				net := memnet.New(seed)
				rng := rand.New(rand.NewPCG(seed, 0))
				a, _ := start(t, net.Host("a"), "a", 1)
				defer a.Close()
				r := &random{rng: rng}
				b := startWith(t, net.Host("b"), "b", 2, r)
				defer b.Close()
				a.SetAddress("b", "b:9946")
				a.NodeUp("b")
				var mu sync.Mutex
				results := make(map[int]error)
				var want []string
				for round := range rounds {
					for i := range perRound {
						number := round*perRound + i
						want = append(want, fmt.Sprint(number))
						require.True(t, a.Forward("b", []byte(fmt.Sprint(number)), func(err error) {
							mu.Lock()
							defer mu.Unlock()
							require.NotContains(t, results, number)
							results[number] = err
						}))
					}
					synctest.Sleep(time.Duration(rng.IntN(3)) * time.Second)
					r.answer(false)
					if rng.IntN(3) == 0 {
						net.ResetStreams("a", "b")
					}
				}
				time.Sleep(5 * time.Second)
				r.answer(false)
				time.Sleep(5 * time.Second)
				mu.Lock()
				require.Len(t, results, rounds*perRound-len(r.waiting))
				require.NotContains(t, results, 0, "the first one was never answered")
				mu.Unlock()
				r.answer(true)
				time.Sleep(5 * time.Second)
				mu.Lock()
				defer mu.Unlock()
				require.Equal(t, want, r.got)
				require.Len(t, results, rounds*perRound)
				for number, err := range results {
					require.Equal(t, number%2 == 1, err != nil, "batch %d: %v", number, err)
				}
			})
		})
	}
}

// The other node starts again, and the connection is back before its loss is known. It gets the
// batches that were not finished, but none of those behind them that were.
func TestNewProcessGetsOnlyWhatIsNotFinished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New(1)
		a, _ := start(t, net.Host("a"), "a", 1)
		defer a.Close()
		u := &undecided{answers: make(chan func(error), 10)}
		b := startWith(t, net.Host("b"), "b", 2, u)
		a.SetAddress("b", "b:9946")
		a.NodeUp("b")
		results := make(chan string, 10)
		for _, batch := range []string{"1", "2", "3", "4", "5", "6"} {
			a.Forward("b", []byte(batch), func(err error) {
				require.NoError(t, err)
				results <- batch
			})
		}
		for _, finished := range []bool{true, false, true, true, false, true} {
			answer := <-u.answers
			if finished {
				answer(nil)
			}
		}
		for _, want := range []string{"1", "3", "4", "6"} {
			require.Equal(t, want, <-results)
		}
		b.Close()
		b, s := start(t, net.Host("b"), "b", 3)
		defer b.Close()
		require.NoError(t, send(a, "b", "7"))
		require.Equal(t, []string{"2", "5", "7"}, s.got)
		require.Equal(t, "2", <-results)
		require.Equal(t, "5", <-results)
	})
}

// Guarantee 8: batches that are forwarded to a node while it fails are reported as failed in the
// order in which they were forwarded.
func TestBatchesForAFailedNodeFailInOrder(t *testing.T) {
	pair(t, func(net *memnet.Network, a, _ *Mesh, _ *sink) {
		require.NoError(t, send(a, "b", "x"))
		net.Isolate("b")
		const batches = 3000
		back := make(chan int, batches)
		for i := range batches {
			if i == batches/3 {
				a.NodeDown("b")
			}
			require.True(t, a.Forward("b", []byte("y"), func(err error) {
				if !errors.Is(err, shoal.ErrNodeLost) {
					t.Errorf("batch %d: %v", i, err)
				}
				back <- i
			}))
		}
		for i := range batches {
			require.Equal(t, i, <-back)
		}
	})
}
