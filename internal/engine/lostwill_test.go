package engine

import (
	"context"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 4: a session has received and completed a QoS 2 message, and no other node knows this
// yet. When the session moves, the new home learns it, so that a repetition of the message is not
// delivered.
func TestOriginsMoveWithTheirSession(t *testing.T) {
	o := &core.Origin{PacketID: 7, At: 3}
	from, to := newAgreed(t), newAgreed(t)
	s := from.n.b.newSession("client")
	had := dedup.Recipient{Kind: dedup.Session, Name: "client", Filter: "f"}
	from.Delivered.Take("p", o, had, false)
	from.Delivered.Take("p", o, dedup.Recipient{Kind: dedup.Session, Name: "another", Filter: "f"},
		false)
	answer, err := s.encodeTransfer(0, 0)
	require.NoError(t, err)
	r, err := record.Open(answer)
	require.NoError(t, err)
	require.Equal(t, answerSession, r.Byte())
	require.Zero(t, r.Uint())
	arriving := to.n.b.newSession("client")
	arriving.enter(phaseFetching)
	require.NoError(t, to.n.finishFetch(arriving, r))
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
	n := newSending(t, "x", "y")
	n.state.Facts().Owners["ill"] = &fsm.Owner{Due: []fsm.DueWill{{Epoch: 4, Node: "x"}}}
	*n.state.Facts().Epoch = 5
	m := n.member("m", "w")
	will := func(id, again uint64) []byte {
		r := &routed{
			packet: &packets.Publish{TopicName: "w", QoS: 1}, publisher: "ill",
			id: msgID{Number: id}, origin: &core.Origin{Will: 4, At: 3, Again: again},
		}
		return appendForward(newBatchBuffer(), r, nil)
	}
	receive := func(from string, batch []byte) {
		(*stateMachine)(n.clusterNode).Receive(from, batch, func(err error) {
			require.NoError(t, err)
		})
	}
	receive("x", will(1, 0))
	require.Equal(t, 1, m.queue.Len())
	n.state.Apply(9, "x", fsm.WillDoneCommand("ill", 4))
	receive("y", will(2, math.MaxUint64))
	require.Equal(t, 1, m.queue.Len())
}

// The same, except that the late message arrives just before the record is deleted.
func TestWillEndsWhileALateOneArrives(t *testing.T) {
	n := newSending(t, "x")
	*n.state.Facts().Epoch = 5
	n.state.Facts().Owners["ill"] = &fsm.Owner{Due: []fsm.DueWill{{Epoch: 4, Node: "x"}}}
	o := &core.Origin{Will: 4, At: 3, Again: math.MaxUint64}
	m := &core.Message{TopicName: "w", QoS: 1, Publisher: "ill", Payload: []byte("m"), Origin: o}
	sc := n.b.newBatch()
	defer sc.release()
	p := publishOfShared(m)
	sc.routed.beginAgain(&p, m, sc.nano)
	sc.routed.origin = o
	require.True(t, n.recordArrival(&sc.routed))
	n.state.Apply(9, "x", fsm.WillDoneCommand("ill", 4))
	s := n.b.newSession("client")
	s.expiry = 60
	s.setDurable(true)
	require.True(t, s.deliverQueued(sc, new(subscription), core.Entry{Msg: m, QoS: 1}, ""))
	require.Zero(t, s.queue.Len())
	has, err := n.hasDelivered(t.Context(), 0, "ill", o, "$share/g/w")
	require.NoError(t, err)
	require.True(t, has)
	cmd := record.AppendMessage(fsm.RetainCommand(), m)
	(*stateMachine)(n.clusterNode).Apply(10, "x", cmd)
	require.Zero(t, n.b.retainedStore.len())
	n.recordGroupDelivery(m, "$share/g/w")
	require.True(t, n.state.Delivered.IsEmpty())
}

// The client connects again just when its will is published a second time, so the will is void.
// The node must not send it to the others, or pass it on within a shared group. Without its
// origin, they would take it for a new message.
func TestWillThatIsOverGoesNowhere(t *testing.T) {
	n := newPublishing(t)
	n.state.SetRoute("x", "$share/g/w", fsm.Members{All: 1})
	member := n.member("m", "w")
	m := &Message{TopicName: "w", QoS: 1, Publisher: "ill"}
	o := &core.Origin{Will: 4, At: 3, Again: math.MaxUint64}
	sc := n.b.batchFor(m, "ill")
	sc.routed.origin = o
	require.False(t, n.b.route(sc))
	sc.routed.reset()
	r := &routed{packet: &packets.Publish{TopicName: "w", QoS: 1}, publisher: "ill", origin: o}
	accepted := false
	(*stateMachine)(n.clusterNode).Receive("x", appendForward(newBatchBuffer(), r, []string{"$share/g/w"}),
		func(err error) { accepted = err == nil })
	require.True(t, accepted)
	sc.releaseMessage()
	require.Empty(t, n.take())
	require.Zero(t, member.queue.Len())
}

// proposing is idle, and records the commands that are proposed.
type proposing struct {
	idle
	proposed *[][]byte
}

func (p proposing) ProposeAsync(cmd []byte, done func(any, error)) {
	p.forwarded.mu.Lock()
	*p.proposed = append(*p.proposed, cmd)
	p.forwarded.mu.Unlock()
	if done != nil {
		done(nil, nil)
	}
}

// alone is idle, and applies the commands that are proposed.
type alone struct {
	idle
	state *fsm.State
}

func (a alone) Propose(_ context.Context, cmd []byte) (any, error) {
	return a.state.Apply(1, "self", cmd), nil
}

func (a alone) ProposeAsync(cmd []byte, done func(any, error)) {
	result := a.state.Apply(1, "self", cmd)
	if done != nil {
		done(result, nil)
	}
}

// newPublishing returns a node that publishes wills: x has a subscription for them.
func newPublishing(t *testing.T) *sending {
	t.Helper()
	n := newSending(t, "x")
	n.replicator = alone{n.replicator.(idle), n.state}
	n.b.life = n.context
	n.announced.Store(true)
	n.state.SetRoute("x", "w", fsm.Members{All: 1})
	*n.state.Facts().Epoch = 5
	return n
}

// Guarantee 5: if another node has not accepted a will, the node that is responsible for the will
// publishes it again, marked as a repetition. This also applies to wills with QoS 0: the mark is
// how other nodes recognise a will that they already have.
func TestWillIsPublishedUntilItIsTaken(t *testing.T) {
	for _, qos := range []packets.QoS{0, 1, 2} {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			testWillIsPublishedUntilItIsTaken(t, qos)
		})
	}
}

func testWillIsPublishedUntilItIsTaken(t *testing.T, qos packets.QoS) {
	synctest.Test(t, func(t *testing.T) {
		n := newPublishing(t)
		w := &will{
			b: n.b, client: ClientInfo{ClientID: "ill"},
			message: Message{TopicName: "w", QoS: qos, Publisher: "ill"}, epoch: 4,
		}
		n.state.Facts().Owners["ill"] = &fsm.Owner{Due: []fsm.DueWill{{
			Epoch: 4, Node: "self", Will: encodeWill(w, 0),
		}}}
		w.publish()
		for try := range 3 {
			batches := n.take()
			require.Len(t, batches, 1, try)
			f := firstOfBatch(t, batches[0].buf)
			origin := f.origin
			require.Equal(t, uint64(4), origin.Will)
			require.Equal(t, try > 0, origin.Again != 0)
			if try < 2 {
				batches[0].done(errSentBeforeEviction)
			} else {
				batches[0].done(nil)
			}
			require.Equal(t, try == 2, n.state.IsWillOver("ill", 4), "it is over when all have it")
			time.Sleep(maxWillRetry)
			synctest.Wait()
		}
		require.Empty(t, n.take())
		n.cancel()
		n.wg.Wait()
	})
}

// Guarantee 5: a node was lost while it published a will, and another node publishes the will
// again. Recipients with QoS 0 may have had the will, and do not get it. If the lost node had not
// begun, they get it.
func TestWillWithQoS0ComesOnce(t *testing.T) {
	for _, begun := range []bool{false, true} {
		t.Run(fmt.Sprint("begun ", begun), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newPublishing(t)
				encoded := encodeWill(&will{b: n.b, message: Message{TopicName: "w", QoS: 1}}, 0)
				n.state.Facts().Owners["ill"] = &fsm.Owner{Due: []fsm.DueWill{{
					Epoch: 4, Node: "x", Will: encoded,
				}}}
				if begun {
					require.Equal(t, fsm.WillFirst, n.state.Apply(1, "x", fsm.BeginWillCommand("ill", 4)))
				}
				n.state.ChangeForTest(func(f fsm.Facts) {
					due := f.Owners["ill"].Due[0]
					due.Node, due.Adopted = "self", true
					f.Owners["ill"] = &fsm.Owner{Due: []fsm.DueWill{due}}
				})
				one, zero := n.member("one", "w"), n.member("zero", "w")
				zero.subs["w"].qos = 0
				n.connect(zero)
				n.publishPendingWills()
				synctest.Wait()
				require.Equal(t, 1, one.queue.Len())
				require.Equal(t, !begun, zero.conn.out.Len() > 0)
				n.cancel()
				n.wg.Wait()
			})
		})
	}
}

// Guarantee 5: a will that cannot be kept because the shared store fails waits until it can. Nobody
// has had it by then, so subscribers with QoS 0 get it as well.
func TestWillThatWaitsForTheStoreComesToAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPublishing(t)
		log := newFencedWriter(new(heldStore), n.b.log, nil, nil)
		log.proposeDedup = func([][]byte, *pending) {}
		shareLog(n.clusterNode, log)
		lasting, zero := n.member("lasting", "w"), n.member("zero", "w")
		lasting.expiry, lasting.durable = 60, true
		zero.subs["w"].qos = 0
		n.connect(zero)
		n.state.Facts().Owners["ill"] = &fsm.Owner{Due: []fsm.DueWill{{
			Epoch: 4, Node: "self", Adopted: true,
			Will: encodeWill(&will{b: n.b, message: Message{TopicName: "w", QoS: 1}}, 0),
		}}}
		log.health.phase.Store(uint32(refusingWrites))
		n.publishPendingWills()
		synctest.Wait()
		require.Zero(t, zero.conn.out.Len())
		log.health.phase.Store(uint32(healthy))
		time.Sleep(maxWillRetry)
		synctest.Wait()
		require.Equal(t, 1, lasting.queue.Len())
		require.Positive(t, zero.conn.out.Len())
		n.cancel()
		n.wg.Wait()
	})
}

// A node was declared lost while it published a will, and another node is now responsible for the
// will. The first node does not publish it again.
func TestWillIsLeftToItsHeir(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPublishing(t)
		n.state.Facts().Owners["ill"] = &fsm.Owner{Due: []fsm.DueWill{{Epoch: 4, Node: "self"}}}
		w := &will{
			b: n.b, client: ClientInfo{ClientID: "ill"},
			message: Message{TopicName: "w", QoS: 1, Publisher: "ill"}, epoch: 4,
		}
		w.publish()
		n.state.ChangeForTest(func(f fsm.Facts) {
			f.Owners["ill"] = &fsm.Owner{Due: []fsm.DueWill{{
				Epoch: 4, Node: "x",
				Adopted: true,
			}}}
		})
		n.take()[0].done(errSentBeforeEviction)
		time.Sleep(maxWillRetry)
		synctest.Wait()
		require.Empty(t, n.take())
		n.cancel()
		n.wg.Wait()
	})
}

// Guarantee 5: this node inherits a will, and is declared lost before anyone has accepted the will.
// Another node inherits the will, is lost, and this node inherits it again. It must then publish
// the will once.
func TestWillThatIsAdoptedTwiceIsPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPublishing(t)
		encoded := encodeWill(&will{b: n.b, message: Message{TopicName: "w", QoS: 1}}, 0)
		adopted := func(by string) {
			n.state.ChangeForTest(func(f fsm.Facts) {
				f.Owners["ill"] = &fsm.Owner{Due: []fsm.DueWill{{
					Epoch: 4, Node: by, Adopted: true,
					Will: encoded,
				}}}
			})
		}
		adopted("self")
		n.publishPendingWills()
		synctest.Wait()
		batches := n.take()
		require.Len(t, batches, 1)
		adopted("x")
		batches[0].done(errSentBeforeEviction)
		time.Sleep(maxWillRetry)
		synctest.Wait()
		require.Empty(t, n.take(), "it is the other node's")
		require.Empty(t, n.wills)
		adopted("self")
		n.publishPendingWills()
		n.publishPendingWills()
		synctest.Wait()
		batches = n.take()
		require.Len(t, batches, 1)
		batches[0].done(nil)
		synctest.Wait()
		n.cancel()
		n.wg.Wait()
	})
}

// Guarantee 5: after a will was delivered everywhere, a second node publishes it late. This node
// must not deliver it, even if it no longer has a record of the will. It must deliver a will if the
// client's CONNECT is so new that this node has not heard of it yet.
func TestWillThatIsOverComesNoMore(t *testing.T) {
	for _, c := range []struct {
		name  string
		epoch uint64
		owner *fsm.Owner
		comes bool
	}{
		{"of a client that is unknown by now", 4, nil, false},
		{
			"of an earlier connection of the client", 4,
			&fsm.Owner{Node: "x", Epoch: 6, Will: []byte{1}},
			false,
		},
		{"of the present connection", 6, &fsm.Owner{Node: "x", Epoch: 6, Will: []byte{1}}, true},
		{
			"that is due", 4, &fsm.Owner{
				Node: "x", Epoch: 6,
				Due: []fsm.DueWill{{Epoch: 4, Node: "x"}},
			},
			true,
		},
		{"of a CONNECT that is still to be heard of", 9, nil, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := newSending(t, "x")
			own := n.member("own", "t")
			*n.state.Facts().Epoch = 7
			if c.owner != nil {
				n.state.Facts().Owners["ill"] = c.owner
			}
			r := &routed{
				packet: &packets.Publish{TopicName: "t", QoS: 1}, id: msgID{Origin: 4, Number: 1},
				publisher: "ill",
				origin:    &core.Origin{Will: c.epoch, At: 3, Again: math.MaxUint64},
			}
			(*stateMachine)(n.clusterNode).Receive("x", appendForward(newBatchBuffer(), r, nil),
				func(err error) { require.NoError(t, err) })
			require.Equal(t, c.comes, len(numbers(own)) == 1)
		})
	}
}
