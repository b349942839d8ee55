package engine

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// commits is a store that records the number of changes in each commit.
type commits struct {
	kv.Storage
	sizes []int
}

func (c *commits) Commit(_ context.Context, ops []kv.Op) error {
	c.sizes = append(c.sizes, len(ops))
	return nil
}

func (*commits) Scan(context.Context, string, []byte, func(key, value []byte) error) error {
	return nil
}

func (*commits) Close() error { return nil }

// A QoS 2 message and its packet identifier are in the same commit. If the broker crashed in
// between, the client would send the message again [MQTT-4.4.0-1], and the subscribers would get it
// twice.
func TestNoCommitBeginsWithinAnExchange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(Config{})
		store := new(commits)
		j := kv.NewWriter(store, b.log)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go j.Run(ctx)
		j.BeginAtomic()
		j.Write(kv.Op{Space: "s", Key: []byte("message")})
		next := false
		synctest.Wait()
		go func() {
			j.BeginAtomic()
			defer j.EndAtomic()
			next = true
		}()
		synctest.Wait()
		require.Empty(t, store.sizes)
		require.False(t, next, "the commit must not wait for later exchanges")
		j.Write(kv.Op{Space: "s", Key: []byte("identifier")})
		j.EndAtomic()
		synctest.Wait()
		require.Equal(t, []int{2}, store.sizes)
		require.True(t, next)
	})
}

// A client's PUBLISH is such an exchange. It is not routed while a commit is about to start.
func TestPublishIsAnExchange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(Config{Storage: new(commits), WriteDelay: -1})
		require.NoError(t, b.Start(t.Context()))
		t.Cleanup(func() { _ = b.Shutdown(context.WithoutCancel(t.Context())) })
		client := func(id string) *mqtttest.Client {
			conn, err := b.Dial(t.Context())
			require.NoError(t, err)
			c := mqtttest.New(t, conn, packets.V5)
			t.Cleanup(c.Close)
			c.Connect(&packets.Connect{ClientID: id, Properties: packets.Properties{
				SessionExpiryInterval: packets.Some(uint32(60)),
			}})
			return c
		}
		client("sub").Subscribe(2, "t")
		pub := client("pub")
		synctest.Wait()
		j := b.localWriter
		j.Internals().Mu.Lock()
		*j.Internals().Groups.Internals().Cut = make(chan struct{})
		j.Internals().Mu.Unlock()
		pub.Send(&packets.Publish{QoS: 2, TopicName: "t", PacketID: 1})
		pub.ExpectNothing(time.Minute)
		s := b.sessions.Wake("sub")
		s.lock()
		require.Zero(t, s.queue.Len())
		s.unlock()
		j.Internals().Mu.Lock()
		j.Internals().ResumeGroups()
		j.Internals().Mu.Unlock()
		pub.Expect(packets.TypePubRec)
	})
}

// stuckStore is a Storage whose Commit waits until free is closed.
type stuckStore struct{ free chan struct{} }

func (s *stuckStore) Commit(ctx context.Context, _ []kv.Op) error {
	select {
	case <-s.free:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (*stuckStore) Scan(context.Context, string, []byte, func(key, value []byte) error) error {
	return nil
}

func (*stuckStore) Close() error { return nil }

// While the store does not respond, messages that the application publishes wait for space in the
// journal, or are refused. The journal keeps its limit, whether they are published one after
// another or at the same time.
func TestJournalTakesNoMoreFromTheProgramThanItsBound(t *testing.T) {
	for name, atOnce := range map[string]int{"one after another": 1, "at once": 300} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := &stuckStore{make(chan struct{})}
				b := New(Config{Storage: store, Limits: limits.Limits{QueuedBytes: 1 << 30}})
				require.NoError(t, b.Start(t.Context()))
				defer func() { require.NoError(t, b.Shutdown(context.WithoutCancel(t.Context()))) }()
				defer close(store.free)
				s := b.newSession("persistent")
				s.enter(PhaseOwned)
				s.expiry = 1000
				s.lock()
				s.setDurable(true)
				s.unlock()
				b.Sessions().put(s)
				_, err := s.subscribe(&Subscription{s: s, filter: "t", qos: 1}, decision{})
				require.NoError(t, err)
				var wg sync.WaitGroup
				for range atOnce {
					wg.Go(func() {
						for range 300 / atOnce {
							ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
							err := b.Publish(ctx, Message{
								TopicName: "t", QoS: 1,
								Payload: make([]byte, 1<<20),
							})
							cancel()
							if err == nil {
								t.Error("nothing is stored")
							}
						}
					})
				}
				wg.Wait()
				j := b.localWriter
				j.Internals().Mu.Lock()
				defer j.Internals().Mu.Unlock()
				require.LessOrEqual(t, j.Internals().Bytes(), kv.MaxPendingBytes+4<<20)
				require.Greater(t, j.Internals().Bytes(), kv.MaxPendingBytes/2)
				require.Zero(t, j.Internals().Reserved())
			})
		})
	}
}
