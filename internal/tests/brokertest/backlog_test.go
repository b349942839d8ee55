package brokertest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/storage/memory"
)

// The stores of the tests of failures and crashes are paged, as those of the programs are.
func (*run) Paged(shoal.Storage) bool   { return true }
func (*gated) Paged(shoal.Storage) bool { return true }

func countEntries(t *testing.T, store shoal.Storage, space string) (n int) {
	t.Helper()
	require.NoError(t, store.Scan(t.Context(), space, nil, func(_, _ []byte) error { n++; return nil }))
	return n
}

// numberedBody is long enough to be shared.
func numberedBody(i int) string { return strconv.Itoa(i) + strings.Repeat(" ", 300) }

func publishRange(t *testing.T, b *shoal.Broker, topic string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		require.NoError(t, b.Publish(t.Context(),
			shoal.Message{TopicName: topic, QoS: 1, Payload: []byte(numberedBody(i))}))
	}
}

func subscribeAndLeave(t *testing.T, b *shoal.Broker, id string, qos packets.QoS, filters ...string) {
	t.Helper()
	c, _ := connectWith(t, b, persistent(id, true))
	c.Subscribe(qos, filters...)
	c.Disconnect()
}

func TestBacklogIsNotInMemory(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	for name, connected := range longtest.Cases(t, map[string]bool{"absent": false, "behind": true}, "absent") {
		t.Run(name, func(t *testing.T) {
			b := start(t, shoal.WithStorage(disk.Open(t.TempDir()+"/db", disk.WithNoSync())))
			c, _ := connectWith(t, b, persistent("sub", true))
			c.Subscribe(1, "t")
			if !connected {
				c.Disconnect()
			}
			// Without cgo the store's buffers are on the heap, so the first messages fill them.
			const warmUp, total = 1000, 2500
			before := int64(0)
			payload := strings.Repeat("x", 20_000)
			for i := range total {
				if i == warmUp {
					before = alone.Heap(t)
				}
				require.NoError(t, b.Publish(t.Context(),
					shoal.Message{TopicName: "t", QoS: 1, Payload: []byte(strconv.Itoa(i) + payload)}))
			}
			require.Less(t, alone.Heap(t)-before, int64(6<<20), "of 30 MB")
			if !connected {
				c, _ = connectWith(t, b, persistent("sub", false))
			}
			for i := range total {
				c.ExpectPublish("t", strconv.Itoa(i)+payload)
			}
		})
	}
}

// Whatever takes the messages out of the queues, their bodies leave the store with the last one.
func TestBodyIsStoredOnceUntilTheLastSessionIsDone(t *testing.T) {
	for name, end := range map[string]func(t *testing.T, b *shoal.Broker, id string){
		"delivered": func(t *testing.T, b *shoal.Broker, id string) {
			c, _ := connectWith(t, b, persistent(id, false))
			for i := range 100 {
				c.ExpectPublish("t", numberedBody(i))
			}
		},
		"clean start": func(t *testing.T, b *shoal.Broker, id string) {
			connectWith(t, b, persistent(id, true))
		},
		"resumed until the disconnect": func(t *testing.T, b *shoal.Broker, id string) {
			c, _ := connectWith(t, b, &packets.Connect{ClientID: id})
			for i := range 70 {
				c.ExpectPublish("t", numberedBody(i))
			}
			c.Disconnect()
		},
		"cleared": func(t *testing.T, b *shoal.Broker, id string) {
			n, err := b.ClearQueue(t.Context(), id)
			require.NoError(t, err)
			require.Equal(t, 100, n)
		},
		"deleted": func(t *testing.T, b *shoal.Broker, id string) {
			require.NoError(t, b.DeleteSession(t.Context(), id))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := memory.New()
				b := start(t, shoal.WithStorage(&run{Storage: store}))
				subscribeAndLeave(t, b, "one", 1, "t")
				subscribeAndLeave(t, b, "two", 1, "+")
				publishRange(t, b, "t", 0, 100)
				end(t, b, "one")
				synctest.Wait()
				stop(t, b)
				require.Equal(t, 100, countEntries(t, store, "bodies"))
				b = start(t, shoal.WithStorage(&run{Storage: store}))
				end(t, b, "two")
				time.Sleep(10 * time.Second)
				require.Zero(t, countEntries(t, store, "bodies"))
				require.Zero(t, b.Metrics().QueuedBytes)
			})
		})
	}
}

func TestExpiredBacklogLeavesTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		b := start(t, shoal.WithStorage(&run{Storage: store}))
		subscribeAndLeave(t, b, "one", 1, "t")
		subscribeAndLeave(t, b, "two", 1, "t")
		for i := range 90 {
			m := shoal.Message{TopicName: "t", QoS: 1, Payload: []byte(numberedBody(i))}
			if i%3 > 0 {
				m.Properties.MessageExpiryInterval = packets.Some(uint32(100 * (i % 3)))
			}
			require.NoError(t, b.Publish(t.Context(), m))
		}
		time.Sleep(10 * time.Second)
		for _, left := range []int{60, 30} {
			time.Sleep(100 * time.Second)
			require.Equal(t, left, countEntries(t, store, "bodies"))
			require.Equal(t, 2*left, b.Metrics().QueuedMessages)
		}
		require.EqualValues(t, 120, b.Metrics().Dropped[shoal.DropExpired])
		c, _ := connectWith(t, b, persistent("one", false))
		for i := range 30 {
			c.ExpectPublish("t", numberedBody(3*i))
		}
	})
}

// Guarantee 7: the other members get the backlog of one that is offline, ends or hangs.
func TestGroupGetsAPagedBacklog(t *testing.T) {
	for _, how := range []string{"away", "ends", "hangs"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := start(t, shoal.WithStorage(&run{Storage: memory.New()}))
				one := slowMember(t, b, "one")
				one.Subscribe(1, "$share/g/t")
				first := 1
				if how == "away" {
					one.Close()
					first = 0
				}
				publishRange(t, b, "t", 0, 600)
				two := connect(t, b, "two")
				two.Subscribe(1, "$share/g/t")
				if how == "ends" {
					require.NoError(t, b.DeleteSession(t.Context(), "one"))
					first = 0
				}
				var want, got []string
				for i := first; i < 600; i++ {
					want = append(want, numberedBody(i))
					got = append(got, string(mqtttest.Expect[*packets.Publish](two).Payload))
				}
				require.ElementsMatch(t, want, got)
				two.ExpectNothing(5 * time.Second)
			})
		})
	}
}

func TestPagedBacklogIsListedAndBackedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithStorage(&run{Storage: memory.New()}))
		subscribeAndLeave(t, b, "one", 1, "t")
		subscribeAndLeave(t, b, "two", 1, "t")
		time.Sleep(time.Minute)
		publishRange(t, b, "t", 0, 600)
		time.Sleep(time.Second)
		n := 0
		for m, err := range b.QueuedMessages(t.Context(), shoal.QueueQuery{ClientID: "one", Payloads: true}) {
			require.NoError(t, err)
			require.Equal(t, numberedBody(n), string(m.Payload))
			require.InDelta(t, 1, m.Age.Seconds(), 0.01)
			n++
		}
		require.Equal(t, 600, n)

		var file bytes.Buffer
		_, err := b.Backup(t.Context(), &file, shoal.BackupOptions{})
		require.NoError(t, err)
		restored := start(t, shoal.WithStorage(&run{Storage: memory.New()}))
		_, err = restored.Restore(t.Context(), &file, shoal.BackupOptions{})
		require.NoError(t, err)
		for _, b := range []*shoal.Broker{b, restored} {
			c, _ := connectWith(t, b, persistent("two", false))
			for i := range 600 {
				c.ExpectPublish("t", numberedBody(i))
			}
		}
	})
}

// unreadable is a store whose reads fail on demand.
type unreadable struct {
	*gated
	fails atomic.Bool
}

func (u *unreadable) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	if u.fails.Load() {
		return errors.New("input/output error")
	}
	return u.gated.Scan(ctx, space, from, fn)
}

func TestBacklogDrainsOnAFullDiskAndAfterReadErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &unreadable{gated: &gated{Store: memory.New()}}
		b := start(t, shoal.WithStorage(store))
		subscribeAndLeave(t, b, "sub", 1, "t")
		publishRange(t, b, "t", 0, 300)
		synctest.Wait()
		store.fail(errDiskFull)
		defer store.set(nil, nil)
		require.Error(t, b.Publish(t.Context(), shoal.Message{TopicName: "t", QoS: 1}))
		store.fails.Store(true)
		c, _ := connectWith(t, b, persistent("sub", false))
		c.ExpectNothing(10 * time.Second)
		store.fails.Store(false)
		for i := range 300 {
			c.ExpectPublish("t", numberedBody(i))
		}
	})
}

// Subscribers come, read a part of their backlog and go, and the broker is killed now and then.
// Each gets every message in order, and one of QoS 2 once. Some runs lose the paging at a restart.
func TestBacklogsSurviveRandomUse(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if seed >= 2 {
				longtest.Only(t, "each seed takes half a second")
			}
			synctest.Test(t, func(t *testing.T) { useBacklogs(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

// backlogReader is a subscriber that remembers its session.
type backlogReader struct {
	*mqtttest.Client // nil while it is away
	id               string
	next             int
	unreleased       map[uint16]bool
}

func (r *backlogReader) readUpTo(t *testing.T, b *shoal.Broker, n int) {
	if r.Client == nil {
		r.Client, _ = connectWith(t, b, persistent(r.id, false))
		r.Manual = true
	}
	for r.next < n {
		switch p := r.Next().(type) {
		case *packets.PubRel:
			delete(r.unreleased, p.PacketID)
			r.Send(&packets.PubComp{PacketID: p.PacketID})
		case *packets.Publish:
			if string(p.Payload) == numberedBody(r.next) {
				require.False(t, r.unreleased[p.PacketID])
				r.next++
			} else {
				i, _ := strconv.Atoi(strings.TrimSpace(string(p.Payload)))
				require.Less(t, i, r.next, r.id)
				require.True(t, p.Dup && (p.QoS == 1 || r.unreleased[p.PacketID]), "%s got %d again", r.id, i)
			}
			if p.QoS == 1 {
				r.Send(&packets.PubAck{PacketID: p.PacketID})
			} else {
				r.unreleased[p.PacketID] = true
				r.Send(&packets.PubRec{PacketID: p.PacketID})
			}
		}
	}
}

func useBacklogs(t *testing.T, random *rand.Rand) {
	store := memory.New()
	process := &run{Storage: store}
	b := start(t, shoal.WithStorage(process))
	readers := make([]*backlogReader, 3)
	for i := range readers {
		readers[i] = &backlogReader{id: fmt.Sprint("sub", i), unreleased: make(map[uint16]bool)}
		subscribeAndLeave(t, b, readers[i].id, packets.QoS(1+i%2), "t")
	}
	published := 0
	for range 40 {
		r := readers[random.IntN(len(readers))]
		switch random.IntN(8) {
		case 0, 1:
			for range random.IntN(200) {
				require.NoError(t, b.Publish(t.Context(),
					shoal.Message{TopicName: "t", QoS: 2, Payload: []byte(numberedBody(published))}))
				published++
			}
		case 2, 3, 4:
			r.readUpTo(t, b, r.next+random.IntN(published-r.next+1))
		case 5, 6:
			if r.Client != nil {
				r.Close()
				r.Client = nil
			}
		default:
			process.killed.Store(true)
			process = &run{Storage: store}
			var next shoal.Storage = process
			if random.IntN(4) == 0 {
				next = struct{ shoal.Storage }{process}
			}
			b = start(t, shoal.WithStorage(next))
			for _, r := range readers {
				r.Client = nil
			}
		}
	}
	for _, r := range readers {
		r.readUpTo(t, b, published)
		require.NoError(t, b.DeleteSession(t.Context(), r.id))
	}
	time.Sleep(10 * time.Second)
	require.Zero(t, countEntries(t, store, "bodies"))
}

// A right that is withdrawn also ends the delivery of the messages that are only in the store.
func TestPagedBacklogLosesWhatTheClientMayNoLongerRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rights
		b := startWith(t, shoal.WithAuthenticator(r.door()),
			shoal.WithStorage(&run{Storage: memory.New()}))
		subscribeAndLeave(t, b, "sub", 1, "secret", "public")
		synctest.Wait()
		publishRange(t, b, "secret", 0, 100)
		publishRange(t, b, "public", 0, 1)
		synctest.Wait()
		r.withdrawn.Store(true)
		b.InvalidateAuthorization()
		c, _ := connectWith(t, b, persistent("sub", false))
		c.ExpectPublish("public", numberedBody(0))
		c.ExpectQuiet()
		require.EqualValues(t, 100, b.Metrics().Dropped[shoal.DropNotAuthorized])
	})
}

// The broker stops before it has gone through the backlog, and no subscription is left for it.
func TestDeniedBacklogStaysDeniedAfterAnUnsubscribeAndARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rights
		store := memory.New()
		begin := func() *shoal.Broker {
			return startWith(t, shoal.WithAuthenticator(r.door()),
				shoal.WithStorage(slowCommits{&run{Storage: store}}))
		}
		b := begin()
		subscribeAndLeave(t, b, "sub", 1, "secret", "public")
		time.Sleep(time.Second)
		r.withdrawn.Store(true)
		publishRange(t, b, "public", 0, 1)
		publishRange(t, b, "secret", 0, 12_000)
		c := dial(t, b, packets.V5)
		c.Manual = true
		login := persistent("sub", false)
		login.Properties.ReceiveMaximum = packets.Some[uint16](1)
		c.TryConnect(login)
		c.ExpectPublish("public", numberedBody(0))
		c.Send(&packets.Unsubscribe{PacketID: 1, TopicFilters: []string{"secret"}})
		mqtttest.Expect[*packets.UnsubAck](c)
		stop(t, b)

		c, _ = connectWith(t, begin(), persistent("sub", false))
		c.ExpectPublish("public", numberedBody(0))
		c.ExpectNoMessage(10 * time.Second)
	})
}

// slowCommits is a store whose commits take a moment.
type slowCommits struct{ *run }

func (slowCommits) Paged(shoal.Storage) bool { return true }

func (s slowCommits) Commit(ctx context.Context, ops []shoal.Op) error {
	time.Sleep(time.Millisecond)
	return s.run.Commit(ctx, ops)
}

func TestBacklogLimitRefusesUntilAQueueIsDrained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 10_000
		b := start(t, shoal.WithRefusalCodes(), shoal.WithStorage(disk.Open(t.TempDir()+"/db", disk.WithNoSync())),
			shoal.WithBacklogLimit(limit))
		subscribeAndLeave(t, b, "away", 1, "t", "will")
		live, _ := connectWith(t, b, persistent("live", true))
		live.Subscribe(1, "t", "other", "will")
		will := persistent("pub", true)
		will.Will = &packets.Will{TopicName: "will", Payload: []byte("gone"), QoS: 1}
		pub, _ := connectWith(t, b, will)
		taken := 0
		for ; pub.Publish(1, "t", numberedBody(taken)) == packets.Success; taken++ {
			live.ExpectPublish("t", numberedBody(taken))
			synctest.Wait()
			require.Less(t, taken, limit/300)
		}
		require.InDelta(t, limit, b.Metrics().BacklogBytes, 500)
		require.Equal(t, packets.QuotaExceeded, pub.Publish(2, "t", "refused"))
		err := b.Publish(t.Context(), shoal.Message{TopicName: "t", QoS: 1})
		require.ErrorContains(t, err, "no space for more queued messages")
		require.EqualValues(t, 3, b.Metrics().Dropped[shoal.DropBacklogFull])
		status, err := b.ClusterStatus(t.Context())
		require.NoError(t, err)
		require.Contains(t, fmt.Sprint(status.Problems), "backlog at its limit")
		explained, err := b.Explain(t.Context(), shoal.ExplainRequest{ClientID: "away", Topic: "t"})
		require.NoError(t, err)
		require.Contains(t, fmt.Sprint(explained), "limits.backlog-bytes")
		require.Equal(t, packets.Success, pub.Publish(1, "other", "taken"))
		live.ExpectPublish("other", "taken")
		pub.Close()
		live.ExpectPublish("will", "gone")

		away, _ := connectWith(t, b, persistent("away", false))
		for i := range taken {
			away.ExpectPublish("t", numberedBody(i))
		}
		away.ExpectPublish("will", "gone")
		require.Zero(t, b.Metrics().BacklogBytes)
		publishRange(t, b, "t", 0, 1)
	})
}

func TestBacklogLimitWithoutEffectIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for why, opts := range map[string][]shoal.Option{
			"no store": {shoal.WithStorage(memory.New())},
		} {
			_, err := shoal.New(append(opts, shoal.WithAnonymous(), shoal.WithBacklogLimit(1))...)
			require.ErrorContains(t, err, why)
		}
	})
}
