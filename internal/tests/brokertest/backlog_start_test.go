package brokertest

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// countedScans outlives its brokers. It counts the entries that they read, and can hold back the
// reads that start within the queue of one session.
type countedScans struct {
	shoal.Storage
	entries atomic.Int64
	held    string
	release chan struct{}
}

func (*countedScans) Paged(shoal.Storage) bool { return true }
func (*countedScans) Close() error             { return nil }

func (c *countedScans) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	if space == c.held && string(from) == "q\x00\x00\x00\x00\x00\x00\x00\x01" {
		<-c.release
	}
	return c.Storage.Scan(ctx, space, from, func(key, value []byte) error {
		if strings.HasPrefix(space, "session/") {
			c.entries.Add(1)
		}
		return fn(key, value)
	})
}

func TestStartDoesNotReadTheBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &countedScans{Storage: memory.New()}
		b := start(t, shoal.WithStorage(store))
		subscribeAndLeave(t, b, "sub", 1, "t")
		for sent := 0; sent < 3000; sent += 1000 {
			publishRange(t, b, "t", sent, sent+1000)
			time.Sleep(time.Minute)
			before := b.Metrics().BacklogBytes
			stop(t, b)
			store.entries.Store(0)
			b = start(t, shoal.WithStorage(store))
			synctest.Wait()
			require.Less(t, store.entries.Load(), int64(50))
			require.Equal(t, before, b.Metrics().BacklogBytes)
		}
		c, _ := connectWith(t, b, persistent("sub", false))
		for i := range 3000 {
			c.ExpectPublish("t", numberedBody(i))
		}
		c.ExpectQuiet()
		c.Disconnect()
		time.Sleep(time.Minute)
		require.Equal(t, 2, countEntries(t, store, "session/sub"), "the subscription and the position")
	})
}

// One session drains its queue before the broker has counted the entries of the other.
func TestSharedBodiesAreCountedAfterTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const messages = 200
		store := &countedScans{Storage: memory.New(), release: make(chan struct{})}
		b := start(t, shoal.WithStorage(store))
		for _, id := range []string{"a", "b", "c"} {
			subscribeAndLeave(t, b, id, 1, "t")
		}
		publishRange(t, b, "t", 0, messages)
		time.Sleep(time.Minute)
		stop(t, b)

		store.held = "session/b"
		b = start(t, shoal.WithStorage(store))
		drain := func(id string) {
			c, _ := connectWith(t, b, persistent(id, false))
			for i := range messages {
				c.ExpectPublish("t", numberedBody(i))
			}
			c.Disconnect()
			time.Sleep(time.Minute)
		}
		drain("a")
		drain("c")
		close(store.release)
		time.Sleep(time.Minute)
		require.Equal(t, messages, countEntries(t, store, "bodies"))
		drain("b")
		require.Zero(t, countEntries(t, store, "bodies"))
	})
}

// A session that ends with its connection stores no acknowledgements. It drains its queue and ends
// before the broker has counted its entries, and the bodies stay for the other session.
func TestSharedBodiesOutlastASessionThatWasNeverCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const messages = 200
		store := &countedScans{Storage: memory.New(), release: make(chan struct{})}
		b := start(t, shoal.WithStorage(store))
		subscribeAndLeave(t, b, "a", 1, "t")
		subscribeAndLeave(t, b, "b", 1, "t")
		publishRange(t, b, "t", 0, messages)
		time.Sleep(time.Minute)
		stop(t, b)

		store.held = "session/a"
		b = start(t, shoal.WithStorage(store))
		drain := func(connect *packets.Connect) {
			c, _ := connectWith(t, b, connect)
			for i := range messages {
				c.ExpectPublish("t", numberedBody(i))
			}
			c.Disconnect()
			time.Sleep(time.Minute)
		}
		drain(&packets.Connect{ClientID: "b"})
		close(store.release)
		time.Sleep(time.Minute)
		require.Equal(t, messages, countEntries(t, store, "bodies"))
		drain(persistent("a", false))
		require.Zero(t, countEntries(t, store, "bodies"))
	})
}
