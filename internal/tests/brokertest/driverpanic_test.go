package brokertest

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/memory"
)

type panickingStorage struct {
	shoal.Storage
	panics atomic.Bool
}

func (s *panickingStorage) Commit(ctx context.Context, ops []shoal.Op) error {
	if s.panics.Load() {
		panic("a fault in Commit")
	}
	return s.Storage.Commit(ctx, ops)
}

func TestPanicOfAStorageCountsAsItsError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &panickingStorage{Storage: memory.New()}
		b, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(store))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
		m := shoal.Message{TopicName: "a", QoS: 1, Retain: true, Payload: []byte("x")}
		store.panics.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.Error(t, b.Publish(ctx, m))
		store.panics.Store(false)
		time.Sleep(time.Minute)
		require.NoError(t, b.Publish(t.Context(), m))
	})
}

type panickingListener struct {
	net.Listener
	calls atomic.Int32
}

func (l *panickingListener) Accept() (net.Conn, error) {
	if l.calls.Add(1) == 1 {
		panic("a fault in Accept")
	}
	return l.Listener.Accept()
}

func TestListenerIsAskedAgainAfterAPanic(t *testing.T) {
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	l := &panickingListener{Listener: tcp}
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithListener(l))
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	require.Eventually(t, func() bool { return l.calls.Load() > 1 }, time.Minute, time.Millisecond)
	require.NoError(t, b.Shutdown(t.Context()))
}
