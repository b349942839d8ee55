package replicatortest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
)

// Batches arrive once and in the order of the calls. done is called on another goroutine, because
// the caller may hold a lock that done takes.
func testForward(t *testing.T, all []*node) {
	from, to := all[0], all[1]
	var mu sync.Mutex
	calls := make([]int, count)
	left := count
	soon(t, "Forward, while its caller holds a lock that done takes,", func(context.Context) {
		for i := range count {
			mu.Lock()
			sent := from.Forward(to.name, fmt.Appendf(nil, "batch %03d", i), func(err error) {
				mu.Lock()
				defer mu.Unlock()
				calls[i]++
				left--
				if err != nil {
					t.Errorf("batch %d was not accepted: %v", i, err)
				}
			})
			mu.Unlock()
			if !sent {
				t.Errorf("Forward reports false for a node that is up")
			}
		}
	})
	until(t, "every batch is accepted", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return left <= 0
	})
	var got []string
	to.machine.read(func() { got = slices.Clone(to.machine.received[from.name]) })
	if len(got) != count || !slices.IsSorted(got) {
		t.Errorf("of %d batches %d arrived, or not in their order", count, len(got))
	}
	mu.Lock()
	defer mu.Unlock()
	if i := slices.IndexFunc(calls, func(n int) bool { return n != 1 }); i >= 0 {
		t.Errorf("done was called %d times for batch %d", calls[i], i)
	}
}

func testForwardRefused(t *testing.T, all []*node) {
	done := make(chan error, 1)
	all[0].Forward(all[1].name, []byte(refused), func(err error) { done <- err })
	select {
	case err := <-done:
		if err == nil {
			t.Error("a batch that was refused counts as accepted")
		}
	case <-time.After(timeLimit):
		t.Error("done is not called for a batch that was refused")
	}
}

func testCall(t *testing.T, all []*node) {
	from, to := all[0], all[2]
	ctx, cancel := context.WithTimeout(t.Context(), timeLimit)
	defer cancel()
	answer, err := from.Call(ctx, to.name, []byte("how are you"))
	if want := from.name + " asked how are you"; err != nil || string(answer) != want {
		t.Errorf("Call returns %q, %v, instead of %q", answer, err, want)
	}
	_, err = from.Call(ctx, to.name, []byte("fail"))
	if err == nil ||
		!strings.Contains(err.Error(), "cannot do that") {
		t.Errorf("Call returns %v, instead of the error of the other node's Serve", err)
	}
	soon(t, "Call to a node that does not answer", func(context.Context) {
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		if _, err := from.Call(short, to.name, []byte("hang")); !errors.Is(err,
			context.DeadlineExceeded) {
			t.Errorf("Call returns %v when its context ends", err)
		}
	})
}

// When a node leaves, all others see this at the same position in the log, and with the same
// successor, which must be running. Batches that are forwarded to the node afterwards fail.
func testLeave(t *testing.T, all []*node) {
	gone, rest := all[2], all[:2]
	gone.stop()
	said := make(map[string]bool)
	for _, n := range rest {
		until(t, "node "+n.name+" is told that "+gone.name+" has left", func() (told bool) {
			n.machine.read(func() {
				last := n.machine.state.Events[len(n.machine.state.Events)-1]
				told = strings.HasPrefix(last, "down "+gone.name+" ")
				if told {
					said[last] = true
				}
			})
			return told
		})
	}
	if len(said) != 1 || strings.HasSuffix(fmt.Sprint(said), gone.name+":true]") {
		t.Errorf("the nodes do not agree on one successor that is up: %v", said)
	}
	done := make(chan error, 1)
	if rest[0].Forward(gone.name, []byte("too late"), func(err error) { done <- err }) {
		select {
		case err := <-done:
			if !errors.Is(err, shoal.ErrNodeLost) {
				t.Errorf("Forward to a node that has left ends with %v, instead of ErrNodeLost", err)
			}
		case <-time.After(timeLimit):
			t.Error("done is not called for a batch to a node that has left")
		}
	}
	if _, err := rest[1].Propose(t.Context(), []byte("after that")); err != nil {
		t.Errorf("Propose after a node has left: %v", err)
	}
}
