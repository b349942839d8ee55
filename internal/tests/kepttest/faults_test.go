package kepttest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// connectWithWill connects a client with a clean session and a retained will for "t".
func (s *system) connectWithWill(id string, payload []byte) *mqtttest.Client {
	c := mqtttest.New(s.t, s.dial(1), packets.V5)
	c.Connect(&packets.Connect{
		ClientID: id, CleanStart: true,
		Will: &packets.Will{TopicName: "t", QoS: 1, Retain: true, Payload: payload},
	})
	return c
}

// The wills are more than a full queue has for the messages that are on their way.
func TestFullConsumerDropsNoWill(t *testing.T) {
	longtest.Only(t, "it queues 150 MB of wills")
	a := attend(consumers[0])
	alone(t, a.options(shortQueues), func(t *testing.T, s *system) {
		a.begin(s)
		const wills = 2500
		for i := range wills {
			s.connectWithWill("device", payload(i, 60_000)).Close()
			synctest.Wait()
		}
		a.sinks[0].open()
		a.sinks[0].requireNumbers(t, wills)
	})
}

// failingStore fails while fails is set.
type failingStore struct {
	*memory.Store
	fails atomic.Bool
}

func (f *failingStore) Commit(ctx context.Context, ops []shoal.Op) error {
	if f.fails.Load() {
		return errors.New("the disk fails")
	}
	return f.Store.Commit(ctx, ops)
}

func TestWillIsPublishedWhileTheStoreFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &failingStore{Store: memory.New()}
		s := startSingle(t, with(), func() shoal.Storage { return store })
		s.leave("backend", "t")
		device := s.connectWithWill("device", payload(0, 0))
		store.fails.Store(true)
		require.Error(t, s.single.Publish(t.Context(), shoal.Message{TopicName: "u", QoS: 1, Retain: true}))
		time.Sleep(10 * time.Second)
		device.Close()
		time.Sleep(10 * time.Second)
		device = s.connectWithWill("device", nil)
		store.fails.Store(false)
		time.Sleep(time.Minute)
		device.Publish(1, "t", "1")
		requireNumbers(t, s.connect(0, "backend"), 2)
	})
}

// keptOpen is a store that outlives its broker.
type keptOpen struct{ *memory.Store }

func (keptOpen) Close() error { return nil }

// tokens has permissions that depend on more than the name of a user.
type tokens struct{ isDenied atomic.Bool }

func (*tokens) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: "user", Data: "token"}, nil
}

func (a *tokens) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if r.Action == shoal.ActionSubscribe && (r.Principal.Data == nil || a.isDenied.Load()) {
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return nil
}

func TestSuspensionThatNobodyCanCheckIsALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rights := new(tokens)
		store := keptOpen{memory.New()}
		s := &system{t: t, options: with(), users: shoal.WithAuthenticator(rights)}
		s.store = func() shoal.Storage { return store }
		s.begin()
		s.leave("device", "t")
		rights.isDenied.Store(true)
		s.single.InvalidateAuthorization()
		s.publish(1, 0)
		s.fail()
		rights.isDenied.Store(false)
		s.single.InvalidateAuthorization()
		s.publish(1, 0)
		time.Sleep(time.Second)
		require.False(t, s.connect(0, "device").Ack.SessionPresent)
	})
}

// breakLink lets two nodes reach the leader but not each other, and returns them.
func (s *system) breakLink() (a, b int) {
	leader := s.cluster.Leader()
	a, b = (leader+1)%3, (leader+2)%3
	s.cluster.Cut(a, b)
	s.cluster.Cut(b, a)
	return a, b
}

func TestReplacedFilterStaysWhileALinkIsBroken(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	const old, next = "$share/old/t", "$share/new/#"
	synctest.Test(t, func(t *testing.T) {
		s := &system{t: t, cluster: clustertest.New(t, 3)}
		leader := s.cluster.Leader()
		c := s.connect((leader+1)%3, "backend")
		c.Subscribe(1, old)
		_, far := s.breakLink()
		publisher := s.connect(far, "publisher")
		publisher.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: 1, Payload: payload(0, 0)})
		synctest.Wait()
		c.Subscribe(1, next)
		unsubscribe := func() (code packets.ReasonCode, messages int) {
			c.Send(&packets.Unsubscribe{PacketID: c.ID(), TopicFilters: []string{old}})
			return mqtttest.Expect[*packets.UnsubAck](c).ReasonCodes[0], c.Count(time.Minute)
		}
		code, messages := unsubscribe()
		require.Equal(t, packets.ImplementationSpecificError, code)
		require.Equal(t, 1, messages)
		s.cluster.Heal()
		time.Sleep(time.Minute)
		code, _ = unsubscribe()
		require.Equal(t, packets.Success, code)
	})
}

func TestConsumerGoesOnWithItsReplacedFilterWhileALinkIsBroken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &system{t: t, cluster: clustertest.New(t, 3, clustertest.WithDisk())}
		near := (s.cluster.Leader() + 1) % 3
		subscribe := func(filter string) *shoal.Subscription {
			sub, err := s.broker(near).Subscribe(t.Context(), []string{filter}, shoal.SubscribeOptions{Name: "named", QoS: 1})
			require.NoError(t, err)
			return sub
		}
		require.NoError(t, subscribe("$share/old/t/+").Close())
		_, far := s.breakLink()
		publisher := s.connect(far, "publisher")
		publisher.Send(&packets.Publish{TopicName: "t/old", QoS: 1, PacketID: 1})
		synctest.Wait()
		sub := subscribe("$share/new/+/old")
		next := func() string {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			m, err := sub.Next(ctx)
			require.NoError(t, err)
			return m.TopicName
		}
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubAck](publisher).ReasonCode)
		require.Equal(t, "t/old", next())
		s.cluster.Heal()
		time.Sleep(time.Minute)
		for _, topic := range []string{"t/other", "u/old"} {
			require.NoError(t, s.broker(far).Publish(t.Context(), shoal.Message{TopicName: topic, QoS: 1}))
		}
		require.Equal(t, "u/old", next(), "the old filter has ended")
	})
}

func TestEachFullMemberIsToldOnEveryNode(t *testing.T) {
	everywhere(t, with(shortQueues), func(t *testing.T, s *system) {
		for node := range 3 {
			c := s.connect(node, fmt.Sprint("member", node))
			c.Subscribe(1, "$share/workers/t")
			c.Disconnect()
		}
		s.publish(31, 0)
		for node := range 3 {
			require.False(t, s.connect(node, fmt.Sprint("member", node)).Ack.SessionPresent, node)
		}
	})
}

func TestLossOfAMessageForAllDevicesIsTold(t *testing.T) {
	longtest.SingleIfQuick(t)
	const devices = 70
	causes := map[string]func(*system){
		"the list is too long": func(s *system) {
			for range 30 {
				s.publish(1, 5000)
			}
		},
		"a shorter queue needs its room": func(s *system) {
			s.publish(15, 5000)
			for range 6 {
				m := shoal.Message{TopicName: "u", QoS: 1, Payload: payload(0, 5000)}
				require.NoError(s.t, s.broker(0).Publish(s.t.Context(), m))
			}
			time.Sleep(5 * time.Second)
		},
	}
	for name, cause := range causes {
		t.Run(name, func(t *testing.T) {
			everywhere(t, with(), func(t *testing.T, s *system) {
				limit := func(l shoal.TotalLimits) {
					for node := range 3 {
						require.NoError(t, s.broker(node).SetTotalLimits(l))
					}
				}
				limit(shoal.TotalLimits{QueuedBytes: 100_000})
				for i := range devices {
					s.leave(fmt.Sprint("device", i), "t")
				}
				s.leave("short", "u")
				s.leave("other", "v")
				time.Sleep(10 * time.Second)
				cause(s)
				limit(shoal.TotalLimits{}) // the devices lose nothing more when they return
				s.fail()
				require.True(t, s.connect(1, "other").Ack.SessionPresent)
				for i := range devices {
					require.False(t, s.connect(1, fmt.Sprint("device", i)).Ack.SessionPresent, i)
				}
			})
		})
	}
}

// recordingStore remembers each commit, so that a test can kill the broker after any of them.
type recordingStore struct {
	keptOpen
	mu      sync.Mutex
	commits [][]shoal.Op
}

func (r *recordingStore) Commit(ctx context.Context, ops []shoal.Op) error {
	copies := slices.Clone(ops)
	for i := range copies {
		copies[i].Key, copies[i].Value = slices.Clone(ops[i].Key), slices.Clone(ops[i].Value)
	}
	r.mu.Lock()
	r.commits = append(r.commits, copies)
	r.mu.Unlock()
	return r.Store.Commit(ctx, ops)
}

func (r *recordingStore) recorded() [][]shoal.Op {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.commits)
}

func (*recordingStore) Paged(shoal.Storage) bool { return true }

// countQoS2 completes the exchanges of messages until none comes, and returns how many came.
func countQoS2(c *mqtttest.Client) (n int) {
	for {
		switch p, _ := c.Read(time.Second); p := p.(type) {
		case *packets.Publish:
			n++
			c.Send(&packets.PubRec{PacketID: p.PacketID})
		case *packets.PubRel:
			c.Send(&packets.PubComp{PacketID: p.PacketID})
		default:
			return n
		}
	}
}

// A backlog of QoS 2 passes from one member to another, and the broker is killed after each commit.
func TestKillLeavesOneCopyInAGroup(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	requireOneCopy := func(t *testing.T, commits [][]shoal.Op, messages int) {
		store := &recordingStore{keptOpen: keptOpen{memory.New()}}
		for _, ops := range commits {
			require.NoError(t, store.Store.Commit(t.Context(), ops))
		}
		s := startSingle(t, with(), func() shoal.Storage { return store })
		time.Sleep(time.Minute)
		second := countQoS2(s.connect(0, "second"))
		require.Equal(t, messages, second+countQoS2(s.connect(0, "first")), len(commits))
	}
	for _, messages := range []int{5, 3000} {
		for _, ends := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				store := &recordingStore{keptOpen: keptOpen{memory.New()}}
				s := startSingle(t, with(), func() shoal.Storage { return store })
				for _, id := range []string{"first", "second"} {
					c := s.connect(0, id)
					c.Subscribe(2, "$share/workers/t")
					c.Disconnect()
				}
				for i := range messages {
					m := shoal.Message{TopicName: "t", QoS: 2, Payload: payload(i, 1000)}
					require.NoError(t, s.single.Publish(t.Context(), m))
				}
				time.Sleep(time.Minute)
				before := len(store.recorded())
				if ends {
					mqtttest.New(t, s.dial(0), packets.V5).Connect(&packets.Connect{ClientID: "first", CleanStart: true})
				} else {
					s.connect(0, "second").Manual = true
				}
				time.Sleep(time.Minute)
				commits := store.recorded()
				require.Greater(t, len(commits), before)
				for n := before + 1; n <= len(commits); n++ {
					requireOneCopy(t, commits[:n], messages)
				}
			})
		}
	}
}

// A backlog that is full has no space of which a queue could get a share. But messages that would
// be stored are refused then, so no queue needs to drop one. For a moment after a client has left,
// the nodes still accept its messages.
func TestFullBacklogCutsNoQueueShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limit := clustertest.WithBroker(func(int) []shoal.Option {
			return []shoal.Option{shoal.WithAnonymous(), shoal.WithBacklogLimit(32 << 10)}
		})
		s := &system{t: t, cluster: clustertest.New(t, 3, clustertest.WithDisk(), limit)}
		publish := func(topic string, n int) error {
			m := shoal.Message{TopicName: topic, QoS: 1, Payload: payload(n, 20_000)}
			return s.broker(0).Publish(t.Context(), m)
		}
		s.leave("absent", "u")
		for publish("u", 0) == nil {
			time.Sleep(5 * time.Second)
		}
		slow := s.connect(0, "slow")
		slow.Subscribe(1, "t")
		time.Sleep(5 * time.Second)
		accepted := 0
		for ; accepted < 8 && publish("t", accepted) == nil; accepted++ {
		}
		slow.Close()
		synctest.Wait()
		if publish("t", accepted) == nil {
			accepted++
		}
		slow = s.connect(0, "slow")
		require.True(t, slow.Ack.SessionPresent)
		requireNumbers(t, slow, accepted)
	})
}
