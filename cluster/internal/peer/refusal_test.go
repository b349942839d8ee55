package peer

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
)

// undecided leaves it to the test to accept or refuse what it receives.
type undecided struct {
	sink
	answers chan func(error)
}

func (u *undecided) Receive(_ string, _ []byte, accepted func(error)) { u.answers <- accepted }

// A node refuses very many batches at once, for example because its store has failed. The sender
// hears of each of them, even if the link breaks at this moment. Otherwise it would acknowledge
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
