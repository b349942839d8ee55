package node

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/kv"
)

// unopened is a store that cannot be opened for a while.
type unopened struct {
	emptyStore
	why    atomic.Pointer[error]
	opened atomic.Bool
}

func (u *unopened) Open(context.Context) error {
	if why := u.why.Load(); why != nil {
		return *why
	}
	u.opened.Store(true)
	return nil
}

func (u *unopened) because(why error) { u.why.Store(&why) }

// A node is restarted while the store that all nodes share is away. It must start nevertheless: the
// others may need it for a majority, and most clients need no store. But it must not start if the
// store refuses it.
func TestNodeStartsWhileTheStoreIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newAgreed(t).n
		store := new(unopened)
		store.because(errors.New("wrong password"))
		n.b.Internals().Cfg.Storage = store
		shareLog(n, kv.NewFencedWriter(store, n.b.Internals().Log, nil, nil))
		require.ErrorContains(t, n.b.Internals().OpenStorage(t.Context()), "wrong password")
		store.because(&net.OpError{Op: "dial", Err: errors.New("connection refused")})
		defer func() {
			(*n.Member.Internals().Cancel)()
			n.b.Internals().Wg.Wait()
			n.b.Internals().JournalEnd()
			<-n.b.Internals().JournalDone
		}()
		require.NoError(t, n.b.Internals().OpenStorage(t.Context()))
		time.Sleep(time.Minute)
		require.False(t, store.opened.Load())
		store.why.Store(nil)
		time.Sleep(2 * time.Second)
		require.True(t, store.opened.Load())
	})
}
