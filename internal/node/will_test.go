package node

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// Two nodes publish the same will, because one of them was evicted. One of the two messages arrives
// so late that the record of the other one was already deleted. Subscribers must still get the will
// only once.
func TestLateWillIsKnown(t *testing.T) {
	n := newTestNode(t, "x", "y")
	n.State().Facts().Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{Epoch: 4, Node: "x"}}}
	*n.State().Facts().Epoch = 5
	m := n.subscriber("m", "w")
	will := func(id, again uint64) []byte {
		r := engine.RoutedFixture{
			Packet: &packets.Publish{TopicName: "w", QoS: 1}, Publisher: "ill",
			ID: engine.MsgID{Number: id}, Origin: &core.Origin{Will: 4, At: 3, Again: again},
		}.Build()
		return batchOf(r)
	}
	receive := func(from string, batch []byte) {
		n.machine().Receive(from, batch, func(err error) {
			require.NoError(t, err)
		})
	}
	receive("x", will(1, 0))
	require.Equal(t, 1, m.Queue().Len())
	n.State().Apply(9, "x", fsm.WillDoneCommand("ill", 4))
	receive("y", will(2, math.MaxUint64))
	require.Equal(t, 1, m.Queue().Len())
}

// The same, except that the late message arrives just before the record is deleted.
func TestWillEndsWhileALateOneArrives(t *testing.T) {
	n := newTestNode(t, "x")
	*n.State().Facts().Epoch = 5
	n.State().Facts().Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{Epoch: 4, Node: "x"}}}
	o := &core.Origin{Will: 4, At: 3, Again: math.MaxUint64}
	m := &core.Message{TopicName: "w", QoS: 1, Publisher: "ill", Payload: []byte("m"), Origin: o}
	batch := n.b.NewBatch()
	defer batch.Release()
	beginAgain(batch, m)
	setOrigin(batch, o)
	require.True(t, n.RecordArrival(batch.Routed()))
	n.State().Apply(9, "x", fsm.WillDoneCommand("ill", 4))
	s := n.newSession("client")
	makePersistent(s)
	require.True(t, s.Internals().DeliverQueued(batch, new(engine.Subscription), &core.Entry{Msg: m, QoS: 1}, ""))
	require.Zero(t, s.Queue().Len())
	has, err := n.hasDelivered(t.Context(), 0, "ill", o, "$share/g/w")
	require.NoError(t, err)
	require.True(t, has)
	cmd := record.AppendMessage(fsm.RetainCommand(), m)
	n.machine().Apply(10, "x", cmd)
	require.Zero(t, n.b.RetainedStore().Len())
	n.RecordGroupDelivery(m, "$share/g/w")
	require.True(t, n.State().Delivered.IsEmpty())
}

// The client connects again just when its will is published a second time, so the will is
// cancelled. The node must not send it to the others, or relay it within a shared group. Without
// its origin, they would take it for a new message.
func TestWillThatIsOverGoesNowhere(t *testing.T) {
	n := newWillNode(t)
	n.State().SetRoute("x", "$share/g/w", fsm.Members{All: 1})
	member := n.subscriber("m", "w")
	m := &engine.Message{TopicName: "w", QoS: 1, Publisher: "ill"}
	o := &core.Origin{Will: 4, At: 3, Again: math.MaxUint64}
	batch := n.b.Internals().BatchFor(m, "ill")
	setOrigin(batch, o)
	matched, _ := n.b.Internals().Route(batch)
	require.False(t, matched)
	batch.Routed().Reset()
	r := engine.RoutedFixture{Packet: &packets.Publish{TopicName: "w", QoS: 1}, Publisher: "ill", Origin: o}.Build()
	accepted := false
	n.machine().Receive("x", batchOf(r, "$share/g/w"),
		func(err error) { accepted = err == nil })
	require.True(t, accepted)
	batch.Internals().ReleaseMessage()
	require.Empty(t, n.takeBatches())
	require.Zero(t, member.Queue().Len())
}

// newWillNode returns a node that publishes wills: x has a subscription for them.
func newWillNode(t *testing.T) *testNode {
	t.Helper()
	n := newTestNode(t, "x")
	n.useCluster(singleNodeCluster{n.stub(), n.State()})
	n.markAnnounced()
	n.State().SetRoute("x", "w", fsm.Members{All: 1})
	*n.State().Facts().Epoch = 5
	return n
}

// Guarantee 5: if another node has not accepted a will, the node that is responsible for the will
// publishes it again, marked as a repetition. This also applies to wills with QoS 0: the mark is
// how other nodes recognise a will that they already have.
func TestWillIsPublishedUntilItIsTaken(t *testing.T) {
	for _, qos := range []packets.QoS{0, 1, 2} {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			testWillIsPublishedUntilItIsAccepted(t, qos)
		})
	}
}

func testWillIsPublishedUntilItIsAccepted(t *testing.T, qos packets.QoS) {
	synctest.Test(t, func(t *testing.T) {
		n := newWillNode(t)
		w := engine.WillFixture{
			B: n.b, Client: engine.ClientInfo{ClientID: "ill"},
			Message: engine.Message{TopicName: "w", QoS: qos, Publisher: "ill"}, Epoch: 4,
		}.Build()
		n.State().Facts().Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{
			Epoch: 4, Node: "self", Will: engine.EncodeWill(w, 0),
		}}}
		w.Publish()
		for try := range 3 {
			batches := n.takeBatches()
			require.Len(t, batches, 1, try)
			f := firstOfBatch(t, batches[0].buf)
			origin := f.Origin
			require.Equal(t, uint64(4), origin.Will)
			require.Equal(t, try > 0, origin.Again != 0)
			if try < 2 {
				batches[0].done(membership.ErrSentBeforeEviction)
			} else {
				batches[0].done(nil)
			}
			require.Equal(t, try == 2, n.State().IsWillOver("ill", 4), "it is over when all have it")
			synctest.Sleep(engine.MaxWillRetry)
		}
		require.Empty(t, n.takeBatches())
		n.cancelAndWait()
	})
}

// Guarantee 5: the CONNECT of a client waits only briefly for its will. So that will does not wait
// for its turn among all those of the failed node.
func TestWillOfAReturningClientComesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWillNode(t)
		will := engine.WillFixture{B: n.b, Message: engine.Message{TopicName: "w", QoS: 1}}.Build()
		n.State().Facts().Placements["ill"] = &fsm.Placement{
			Epoch: 4, Successor: "self", Will: engine.EncodeWill(will, 0),
		}
		subscriber := n.subscriber("subscriber", "w")
		n.State().Apply(1, "x", (&fsm.Claim{ClientID: "ill"}).Command())
		synctest.Wait()
		require.Equal(t, 1, subscriber.Queue().Len())
		n.publishPendingWills()
		synctest.Wait()
		require.Equal(t, 1, subscriber.Queue().Len())
		n.cancelAndWait()
	})
}

// Guarantee 5: a node failed while it published a will, and another node publishes the will again.
// Recipients with QoS 0 may have had the will, and do not get it. If the failed node had not
// started, they get it.
func TestWillWithQoS0ComesOnce(t *testing.T) {
	for _, begun := range []bool{false, true} {
		t.Run(fmt.Sprint("begun ", begun), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newWillNode(t)
				encoded := engine.EncodeWill(engine.WillFixture{B: n.b, Message: engine.Message{TopicName: "w", QoS: 1}}.Build(), 0)
				n.State().Facts().Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{
					Epoch: 4, Node: "x", Will: encoded,
				}}}
				if begun {
					require.Equal(t, fsm.WillFirst, n.State().Apply(1, "x", fsm.BeginWillCommand("ill", 4)))
				}
				n.State().ChangeForTest(func(f fsm.Facts) {
					due := f.Placements["ill"].Due[0]
					due.Node = "self"
					due.FailedOver = true
					f.Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{due}}
				})
				one, zero := n.subscriber("one", "w"), n.subscriber("zero", "w")
				setQoS(zero, "w", 0)
				n.connect(zero)
				n.publishPendingWills()
				synctest.Wait()
				require.Equal(t, 1, one.Queue().Len())
				require.Equal(t, !begun, outboxOf(zero).Len() > 0)
				n.cancelAndWait()
			})
		})
	}
}

// Guarantee 5: a will that cannot be stored because the shared store fails waits until it can.
// Nobody has had it by then, so subscribers with QoS 0 get it as well.
func TestWillThatWaitsForTheStoreComesToAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWillNode(t)
		log := useStore(n.clusterNode, new(acceptingStore))
		persistent, zero := n.subscriber("persistent", "w"), n.subscriber("zero", "w")
		markPersistent(persistent)
		setQoS(zero, "w", 0)
		n.connect(zero)
		n.State().Facts().Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{
			Epoch: 4, Node: "self", FailedOver: true,
			Will: engine.EncodeWill(engine.WillFixture{B: n.b, Message: engine.Message{TopicName: "w", QoS: 1}}.Build(), 0),
		}}}
		setHealth(log, kv.RefusingWrites)
		n.publishPendingWills()
		synctest.Wait()
		require.Zero(t, outboxOf(zero).Len())
		setHealth(log, kv.Healthy)
		synctest.Sleep(engine.MaxWillRetry)
		require.Equal(t, 1, persistent.Queue().Len())
		require.Positive(t, outboxOf(zero).Len())
		n.cancelAndWait()
	})
}

// A node was evicted while it published a will, and another node is now responsible for the will.
// The first node does not publish it again.
func TestWillIsLeftToItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWillNode(t)
		n.State().Facts().Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{Epoch: 4, Node: "self"}}}
		w := engine.WillFixture{
			B: n.b, Client: engine.ClientInfo{ClientID: "ill"},
			Message: engine.Message{TopicName: "w", QoS: 1, Publisher: "ill"}, Epoch: 4,
		}.Build()
		w.Publish()
		n.State().ChangeForTest(func(f fsm.Facts) {
			f.Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{
				Epoch: 4, Node: "x",
				FailedOver: true,
			}}}
		})
		n.takeBatches()[0].done(membership.ErrSentBeforeEviction)
		synctest.Sleep(engine.MaxWillRetry)
		require.Empty(t, n.takeBatches())
		n.cancelAndWait()
	})
}

// Guarantee 5: this node takes over a will, and is evicted before anyone has accepted the will.
// Another node takes over the will, fails, and this node takes it over again. It must then publish
// the will once.
func TestWillThatIsRestoredTwiceIsPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWillNode(t)
		encoded := engine.EncodeWill(engine.WillFixture{B: n.b, Message: engine.Message{TopicName: "w", QoS: 1}}.Build(), 0)
		restored := func(by string) {
			n.State().ChangeForTest(func(f fsm.Facts) {
				f.Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{
					Epoch: 4, Node: by, FailedOver: true,
					Will: encoded,
				}}}
			})
		}
		restored("self")
		n.publishPendingWills()
		synctest.Wait()
		batches := n.takeBatches()
		require.Len(t, batches, 1)
		restored("x")
		batches[0].done(membership.ErrSentBeforeEviction)
		synctest.Sleep(engine.MaxWillRetry)
		require.Empty(t, n.takeBatches(), "it is the other node's")
		require.Empty(t, n.wills)
		restored("self")
		n.publishPendingWills()
		n.publishPendingWills()
		synctest.Wait()
		batches = n.takeBatches()
		require.Len(t, batches, 1)
		batches[0].done(nil)
		synctest.Wait()
		n.cancelAndWait()
	})
}

// Guarantee 5: after a will was delivered everywhere, a second node publishes it late. This node
// must not deliver it, even if it no longer has a record of the will. It must deliver a will if the
// client's CONNECT is so new that this node has not heard of it yet.
func TestWillThatIsOverComesNoMore(t *testing.T) {
	for _, c := range []struct {
		name  string
		epoch uint64
		owner *fsm.Placement
		comes bool
	}{
		{"of a client that is unknown by now", 4, nil, false},
		{
			"of an earlier connection of the client", 4,
			&fsm.Placement{Node: "x", Epoch: 6, Will: []byte{1}},
			false,
		},
		{"of the present connection", 6, &fsm.Placement{Node: "x", Epoch: 6, Will: []byte{1}}, true},
		{
			"that is due", 4, &fsm.Placement{
				Node: "x", Epoch: 6,
				Due: []fsm.DueWill{{Epoch: 4, Node: "x"}},
			},
			true,
		},
		{"of a CONNECT that is still to be heard of", 9, nil, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := newTestNode(t, "x")
			own := n.subscriber("own", "t")
			*n.State().Facts().Epoch = 7
			if c.owner != nil {
				n.State().Facts().Placements["ill"] = c.owner
			}
			r := engine.RoutedFixture{
				Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: engine.MsgID{Origin: 4, Number: 1},
				Publisher: "ill",
				Origin:    &core.Origin{Will: c.epoch, At: 3, Again: math.MaxUint64},
			}.Build()
			n.machine().Receive("x", batchOf(r),
				func(err error) { require.NoError(t, err) })
			require.Equal(t, c.comes, len(numbers(own)) == 1)
		})
	}
}

// [MQTT-3.14.4-3]: a client has sent DISCONNECT. Before the cluster knows that, the client's node
// gets a snapshot, so that its proposals fail and it takes over its own wills. The will is
// cancelled all the same, and the cluster learns that.
func TestWillStaysCancelledWhenItsNodeRestarts(t *testing.T) {
	for _, due := range []bool{false, true} {
		t.Run(fmt.Sprint("due ", due), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newWillNode(t)
				defer n.cancelAndWait()
				log := failingProposals{n.Replicator().(singleNodeCluster), new(atomic.Bool)}
				log.fails.Store(true)
				n.useCluster(log)
				w := engine.WillFixture{
					B: n.b, Client: engine.ClientInfo{ClientID: "polite"}, Epoch: 4,
					Message: engine.Message{TopicName: "w", QoS: 1},
				}.Build()
				n.State().Facts().Placements["polite"] = &fsm.Placement{Due: []fsm.DueWill{{
					Epoch: 4, Node: "self", FailedOver: true, Waits: !due, Will: engine.EncodeWill(w, 0),
				}}}
				cancelled := w.Internals().CancelByClient()
				n.publishPendingWills()
				synctest.Sleep(time.Minute)
				require.Empty(t, n.takeBatches(), "the will was published")
				select {
				case <-cancelled:
					t.Fatal("the connection was told that the cluster knows")
				default:
				}
				log.fails.Store(false)
				<-cancelled
				require.True(t, n.State().IsWillOver("polite", 4))
				require.Empty(t, n.wills)
			})
		})
	}
}

// lateLog is a cluster that applies each command after a minute.
type lateLog struct{ singleNodeCluster }

func (l lateLog) ProposeAsync(cmd []byte, done func(any, error)) {
	time.AfterFunc(time.Minute, func() { l.singleNodeCluster.ProposeAsync(cmd, done) })
}

func (l lateLog) Propose(ctx context.Context, cmd []byte) (any, error) {
	l.ProposeAsync(cmd, nil)
	<-ctx.Done()
	return nil, ctx.Err()
}

// Guarantee 5: a CONNECT times out, and its claim is applied later. The connection was never
// accepted, so its will is cancelled [MQTT-3.1.2-7]. Otherwise the node's successor would publish
// it one day.
func TestWillOfALateClaimIsCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		defer n.cancel()
		n.useCluster(lateLog{singleNodeCluster{n.stub(), n.State()}})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		w := engine.WillFixture{Message: engine.Message{TopicName: "w"}}.Build()
		_, _, err := n.Claim(ctx, fsm.Claim{ClientID: "m"}, 0, w)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(3 * time.Minute)
		require.Equal(t, uint64(1), n.State().Epoch())
		require.True(t, n.State().IsWillOver("m", 1))
	})
}

// A claim that starts a session is applied after its CONNECT has timed out. The session is ended,
// so that its ClientID does not stay reserved.
func TestSessionOfALateClaimIsEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		defer n.cancel()
		n.useCluster(lateLog{singleNodeCluster{n.stub(), n.State()}})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := n.proposeClaim(ctx, &fsm.Claim{ClientID: "m"}, true)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(time.Minute)
		require.True(t, n.State().IsOwner("self", "m"))
		time.Sleep(time.Minute)
		require.Nil(t, n.State().Placement("m"))
	})
}

// Guarantee 5: the client has connected to a failed node again, and the store still has the time at
// which it had disconnected before. Neither its session nor the delay of its will count from then.
func TestTimeOfAnEarlierDisconnectionDoesNotCount(t *testing.T) {
	for served, want := range map[uint64]int64{3: 100, 4: 0} {
		in := &engine.FailoverSession{Served: served}
		applyLoaded(in, &fsm.Session{Expiry: 60, Epoch: 3, DisconnectedAt: 100})
		require.Equal(t, want, in.Stored.DisconnectedAt)
	}
}
