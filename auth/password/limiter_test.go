package password

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// Many passwords from one address do not delay those from others.
func TestAddressesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLimiter(1)
		step := make(chan struct{})
		order := make(chan string, 20)
		verify := func(address string) {
			_, _ = l.VerifyFrom(context.Background(), address, &Hash{
				slow: true, verify: func([]byte) bool {
					<-step
					order <- address
					return true
				},
			}, []byte("x"))
		}
		for range 10 {
			go verify("flood")
		}
		synctest.Wait()
		go verify("other")
		synctest.Wait()
		require.Equal(t, 10, l.Stats().Waiting)
		for range 11 {
			step <- struct{}{}
		}
		synctest.Wait()
		require.Equal(t, "flood", <-order)
		first, second := <-order, <-order
		require.Contains(t, []string{first, second}, "other")
		require.Empty(t, l.hosts)
	})
}
