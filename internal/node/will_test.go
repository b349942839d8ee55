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

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 4: a session has received and completed a QoS 2 message, and no other node knows this
// yet. When the session moves, the new home learns it, so that a repetition of the message is not
// delivered.
func TestOriginsMoveWithTheirSession(t *testing.T) {
	o := &core.Origin{PacketID: 7, At: 3}
	from, to := newBareNode(t), newBareNode(t)
	s := from.n.b.Internals().NewSession("client")
	had := dedup.Recipient{Kind: dedup.Session, Name: "client", Filter: "f"}
	from.Delivered.Take("p", o, had, false)
	from.Delivered.Take("p", o, dedup.Recipient{Kind: dedup.Session, Name: "another", Filter: "f"},
		false)
	answer, err := s.Internals().EncodeTransfer(0, 0)
	require.NoError(t, err)
	r, err := record.Open(answer)
	require.NoError(t, err)
	require.Equal(t, engine.AnswerSession, r.Byte())
	require.Zero(t, r.Uint())
	arriving := to.n.b.Internals().NewSession("client")
	arriving.Internals().Enter(engine.PhaseFetching)
	require.NoError(t, to.n.FinishFetch(arriving, r))
	require.False(t, to.Delivered.Take("p", &core.Origin{PacketID: 7, At: 9, Again: 5}, had, false))
	require.False(t, to.Delivered.Has("p", o, dedup.Recipient{
		Kind: dedup.Session, Name: "another",
		Filter: "f",
	}))
	require.False(t, r.More())
}

// Two nodes publish the same will, because one of them was declared lost. One of the two messages
// arrives so late that the record of the other one was already deleted. Subscribers must still get
// the will only once.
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
		return engine.AppendForward(forward.NewBatchBuffer(), r, nil)
	}
	receive := func(from string, batch []byte) {
		(*stateMachine)(n.clusterNode).Receive(from, batch, func(err error) {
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
	sc := n.b.NewBatch()
	defer sc.Release()
	p := engine.PublishOfShared(m)
	sc.Routed().Internals().BeginAgain(&p, m, sc.Nano())
	*sc.Routed().Internals().Origin = o
	require.True(t, n.RecordArrival(sc.Routed()))
	n.State().Apply(9, "x", fsm.WillDoneCommand("ill", 4))
	s := n.b.Internals().NewSession("client")
	*s.Internals().Expiry = 60
	s.Internals().SetDurable(true)
	require.True(t, s.Internals().DeliverQueued(sc, new(engine.Subscription), core.Entry{Msg: m, QoS: 1}, ""))
	require.Zero(t, s.Queue().Len())
	has, err := n.hasDelivered(t.Context(), 0, "ill", o, "$share/g/w")
	require.NoError(t, err)
	require.True(t, has)
	cmd := record.AppendMessage(fsm.RetainCommand(), m)
	(*stateMachine)(n.clusterNode).Apply(10, "x", cmd)
	require.Zero(t, n.b.RetainedStore().Len())
	n.RecordGroupDelivery(m, "$share/g/w")
	require.True(t, n.State().Delivered.IsEmpty())
}

// The client connects again just when its will is published a second time, so the will is void.
// The node must not send it to the others, or pass it on within a shared group. Without its
// origin, they would take it for a new message.
func TestWillThatIsOverGoesNowhere(t *testing.T) {
	n := newWillNode(t)
	n.State().SetRoute("x", "$share/g/w", fsm.Members{All: 1})
	member := n.subscriber("m", "w")
	m := &engine.Message{TopicName: "w", QoS: 1, Publisher: "ill"}
	o := &core.Origin{Will: 4, At: 3, Again: math.MaxUint64}
	sc := n.b.Internals().BatchFor(m, "ill")
	*sc.Routed().Internals().Origin = o
	require.False(t, n.b.Internals().Route(sc))
	sc.Routed().Reset()
	r := engine.RoutedFixture{Packet: &packets.Publish{TopicName: "w", QoS: 1}, Publisher: "ill", Origin: o}.Build()
	accepted := false
	(*stateMachine)(n.clusterNode).Receive("x", engine.AppendForward(forward.NewBatchBuffer(), r, []string{"$share/g/w"}),
		func(err error) { accepted = err == nil })
	require.True(t, accepted)
	sc.Internals().ReleaseMessage()
	require.Empty(t, n.takeBatches())
	require.Zero(t, member.Queue().Len())
}

// commandRecorder is idle, and records the commands that are proposed.
type commandRecorder struct {
	stubCluster
	proposed *[][]byte
}

func (p commandRecorder) ProposeAsync(cmd []byte, done func(any, error)) {
	p.forwarded.mu.Lock()
	*p.proposed = append(*p.proposed, cmd)
	p.forwarded.mu.Unlock()
	if done != nil {
		done(nil, nil)
	}
}

// singleNodeCluster is idle, and applies the commands that are proposed.
type singleNodeCluster struct {
	stubCluster
	state *fsm.State
}

func (a singleNodeCluster) Propose(_ context.Context, cmd []byte) (any, error) {
	return a.state.Apply(1, "self", cmd), nil
}

func (a singleNodeCluster) ProposeAsync(cmd []byte, done func(any, error)) {
	result := a.state.Apply(1, "self", cmd)
	if done != nil {
		done(result, nil)
	}
}

// newWillNode returns a node that publishes wills: x has a subscription for them.
func newWillNode(t *testing.T) *testNode {
	t.Helper()
	n := newTestNode(t, "x")
	*n.Member.Internals().Replicator = singleNodeCluster{n.Replicator().(stubCluster), n.State()}
	*n.b.Internals().Life = n.Context()
	n.Member.Internals().Announced.Store(true)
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
			time.Sleep(engine.MaxWillRetry)
			synctest.Wait()
		}
		require.Empty(t, n.takeBatches())
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// Guarantee 5: a node was lost while it published a will, and another node publishes the will
// again. Recipients with QoS 0 may have had the will, and do not get it. If the lost node had not
// begun, they get it.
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
					due.Node, due.FailedOver = "self", true
					f.Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{due}}
				})
				one, zero := n.subscriber("one", "w"), n.subscriber("zero", "w")
				*zero.Internals().Subs["w"].Internals().QoS = 0
				n.connect(zero)
				n.publishPendingWills()
				synctest.Wait()
				require.Equal(t, 1, one.Queue().Len())
				require.Equal(t, !begun, (*zero.Internals().Conn).Internals().Out.Len() > 0)
				(*n.Member.Internals().Cancel)()
				n.Member.Internals().Wg.Wait()
			})
		})
	}
}

// Guarantee 5: a will that cannot be kept because the shared store fails waits until it can. Nobody
// has had it by then, so subscribers with QoS 0 get it as well.
func TestWillThatWaitsForTheStoreComesToAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWillNode(t)
		log := kv.NewFencedWriter(new(acceptingStore), n.b.Internals().Log, nil, nil)
		*log.Internals().ProposeDedup = func([][]byte, *ack.Pending) {}
		useSharedWriter(n.clusterNode, log)
		lasting, zero := n.subscriber("lasting", "w"), n.subscriber("zero", "w")
		*lasting.Internals().Expiry, *lasting.Internals().Durable = 60, true
		*zero.Internals().Subs["w"].Internals().QoS = 0
		n.connect(zero)
		n.State().Facts().Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{
			Epoch: 4, Node: "self", FailedOver: true,
			Will: engine.EncodeWill(engine.WillFixture{B: n.b, Message: engine.Message{TopicName: "w", QoS: 1}}.Build(), 0),
		}}}
		log.Writer.Internals().Health.Internals().Phase.Store(uint32(kv.RefusingWrites))
		n.publishPendingWills()
		synctest.Wait()
		require.Zero(t, (*zero.Internals().Conn).Internals().Out.Len())
		log.Writer.Internals().Health.Internals().Phase.Store(uint32(kv.Healthy))
		time.Sleep(engine.MaxWillRetry)
		synctest.Wait()
		require.Equal(t, 1, lasting.Queue().Len())
		require.Positive(t, (*zero.Internals().Conn).Internals().Out.Len())
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// A node was declared lost while it published a will, and another node is now responsible for the
// will. The first node does not publish it again.
func TestWillIsLeftToItsHeir(t *testing.T) {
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
		time.Sleep(engine.MaxWillRetry)
		synctest.Wait()
		require.Empty(t, n.takeBatches())
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// Guarantee 5: this node inherits a will, and is declared lost before anyone has accepted the will.
// Another node inherits the will, is lost, and this node inherits it again. It must then publish
// the will once.
func TestWillThatIsAdoptedTwiceIsPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWillNode(t)
		encoded := engine.EncodeWill(engine.WillFixture{B: n.b, Message: engine.Message{TopicName: "w", QoS: 1}}.Build(), 0)
		adopted := func(by string) {
			n.State().ChangeForTest(func(f fsm.Facts) {
				f.Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{
					Epoch: 4, Node: by, FailedOver: true,
					Will: encoded,
				}}}
			})
		}
		adopted("self")
		n.publishPendingWills()
		synctest.Wait()
		batches := n.takeBatches()
		require.Len(t, batches, 1)
		adopted("x")
		batches[0].done(membership.ErrSentBeforeEviction)
		time.Sleep(engine.MaxWillRetry)
		synctest.Wait()
		require.Empty(t, n.takeBatches(), "it is the other node's")
		require.Empty(t, n.wills)
		adopted("self")
		n.publishPendingWills()
		n.publishPendingWills()
		synctest.Wait()
		batches = n.takeBatches()
		require.Len(t, batches, 1)
		batches[0].done(nil)
		synctest.Wait()
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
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
			(*stateMachine)(n.clusterNode).Receive("x", engine.AppendForward(forward.NewBatchBuffer(), r, nil),
				func(err error) { require.NoError(t, err) })
			require.Equal(t, c.comes, len(numbers(own)) == 1)
		})
	}
}

// failingProposals is alone, but its ProposeAsync fails as long as fails is set.
type failingProposals struct {
	singleNodeCluster
	fails *atomic.Bool
}

func (f failingProposals) ProposeAsync(cmd []byte, done func(any, error)) {
	if f.fails.Load() {
		if done != nil {
			done(nil, errs.ErrNotReplicated)
		}
		return
	}
	f.singleNodeCluster.ProposeAsync(cmd, done)
}

// [MQTT-3.14.4-3]: a client has sent DISCONNECT. Before the cluster knows that, the client's node
// gets a snapshot, so that its proposals fail and it inherits its own wills. The will is void all
// the same, and the cluster learns that.
func TestWillStaysVoidWhenItsNodeBeginsAnew(t *testing.T) {
	for _, due := range []bool{false, true} {
		t.Run(fmt.Sprint("due ", due), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newWillNode(t)
				defer n.Member.Internals().Wg.Wait()
				defer (*n.Member.Internals().Cancel)()
				log := failingProposals{n.Replicator().(singleNodeCluster), new(atomic.Bool)}
				log.fails.Store(true)
				*n.Member.Internals().Replicator = log
				w := engine.WillFixture{
					B: n.b, Client: engine.ClientInfo{ClientID: "polite"}, Epoch: 4,
					Message: engine.Message{TopicName: "w", QoS: 1},
				}.Build()
				n.State().Facts().Placements["polite"] = &fsm.Placement{Due: []fsm.DueWill{{
					Epoch: 4, Node: "self", FailedOver: true, Waits: !due, Will: engine.EncodeWill(w, 0),
				}}}
				voided := w.Internals().CancelByClient()
				n.publishPendingWills()
				time.Sleep(time.Minute)
				synctest.Wait()
				require.Empty(t, n.takeBatches(), "the will was published")
				select {
				case <-voided:
					t.Fatal("the connection was told that the cluster knows")
				default:
				}
				log.fails.Store(false)
				<-voided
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
// accepted, so its will is void [MQTT-3.1.2-7]. Otherwise the node's heir would publish it one day.
func TestWillOfALateClaimIsVoid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		defer (*n.Member.Internals().Cancel)()
		*n.Member.Internals().Replicator = lateLog{singleNodeCluster{n.Replicator().(stubCluster), n.State()}}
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

// Guarantee 5: the client has connected to a lost node again, and the store still has the time at
// which it had disconnected before. Neither its session nor the delay of its will count from then.
func TestTimeOfAnEarlierDisconnectionDoesNotCount(t *testing.T) {
	for served, want := range map[uint64]int64{3: 100, 4: 0} {
		in := &engine.FailoverSession{Served: served}
		applyLoaded(in, &fsm.Session{Expiry: 60, Epoch: 3, DisconnectedAt: 100})
		require.Equal(t, want, in.Stored.DisconnectedAt)
	}
}
