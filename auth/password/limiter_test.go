package password

import (
	"cmp"
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/syncx"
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

type patientClient struct{}

func (patientClient) HasWaited(time.Duration, time.Time) bool { return true }

func TestWaitDoesNotCountAgainstTheConnectTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLimiter(1)
		slow := &Hash{slow: true, verify: func([]byte) bool { time.Sleep(time.Second); return true }}
		results := make(chan error)
		for i := range 20 {
			go func() {
				ctx := new(syncx.Contexts).NewTimeout(t.Context(), time.Now().Add(2*time.Second), patientClient{})
				defer ctx.Cancel()
				_, err := l.VerifyFrom(ctx, strconv.Itoa(i%2), slow, nil)
				results <- cmp.Or(err, ctx.Err())
			}()
		}
		for range 20 {
			require.NoError(t, <-results)
		}
	})
}
