package engine

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// allPhases are all phases, in their order.
func allPhases() (all []phase) {
	for p := phaseOwned; p <= phaseEnded; p++ {
		all = append(all, p)
	}
	return all
}

// A session may change only from certain phases to certain others. A session that has ended, or has
// moved to another node, stays in that phase.
func TestPhasesFollow(t *testing.T) {
	follow := map[phase][]phase{
		phaseOwned: {
			phaseOwned, phaseFetching, phaseRestoring, phaseTransferring, phaseMoved,
			phaseEvicted, phaseEnded,
		},
		phaseFetching:     {phaseCommitting, phaseMoved, phaseEvicted, phaseEnded},
		phaseCommitting:   {phaseOwned, phaseMoved, phaseEvicted, phaseEnded},
		phaseRestoring:    {phaseOwned, phaseMoved, phaseEvicted, phaseEnded},
		phaseTransferring: {phaseOwned, phaseTransferring, phaseMoved, phaseEvicted, phaseEnded},
		phaseMoved:        {},
		phaseEvicted:      {},
		phaseEnded:        {},
	}
	n := newAgreed(t).n
	for _, from := range allPhases() {
		for _, to := range allPhases() {
			s := n.b.newSession("client")
			s.phase = from
			require.Equal(t, s.enter(to), slices.Contains(follow[from], to), "%v to %v", from, to)
		}
	}
}

// No phase finds the data of the one before it.
func TestDataEndsWithItsPhase(t *testing.T) {
	n := newAgreed(t).n
	for _, from := range allPhases() {
		for _, to := range allPhases() {
			s := n.b.newSession("client")
			s.phase, s.phaseData = from, phaseData{
				collected: make([]collected, 1), early: make([]collected, 1), rewrite: true,
				history: new(dedup.History),
			}
			if s.enter(to) {
				require.Equal(t, phaseData{since: s.since}, s.phaseData, "%v to %v", from, to)
			}
		}
	}
}

// This table has what happens to a QoS 1 message in each phase of a session, for its own
// subscriptions and for shared ones.
func TestPhaseAdmits(t *testing.T) {
	type fate struct{ taken, queued, collected, leaving bool }
	gone := fate{}
	queued := fate{taken: true, queued: true}
	collected := fate{taken: true, collected: true}
	leaving := fate{leaving: true}
	for p, want := range map[phase][2]fate{ // by its own, by a shared subscription
		phaseOwned:        {queued, queued},
		phaseFetching:     {collected, leaving},
		phaseCommitting:   {queued, leaving},
		phaseRestoring:    {collected, collected},
		phaseTransferring: {queued, leaving},
		phaseMoved:        {gone, gone},
		phaseEvicted:      {gone, gone},
		phaseEnded:        {gone, gone},
	} {
		for i, share := range []string{"", "$share/g/t"} {
			t.Run(fmt.Sprint(p, share), func(t *testing.T) {
				n := newSending(t)
				s := n.b.newSession("client")
				s.phase = phaseOwned
				s.enter(phaseTransferring) // sets when
				s.phase = p
				sc := n.b.newBatch()
				defer sc.release()
				m := &core.Message{TopicName: "t", QoS: 1}
				pk := publishOfShared(m)
				sc.routed.beginAgain(&pk, m, sc.nano)
				taken := s.deliverQueued(sc, new(subscription), core.Entry{Msg: m, QoS: 1, Share: share}, "")
				got := fate{taken, s.queue.Len() > 0, len(s.collected) > 0, sc.memberMoving}
				require.Equal(t, want[i], got)
			})
		}
	}
}

// Guarantee 7: there is no leader for a long time after a session was handed over. The move may be
// agreed as soon as there is one, and would delete what the session has got for its groups.
func TestSessionTravelsUntilItsMoveCannotBeAgreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t)
		s := n.b.newSession("client")
		travels := func() bool {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.isMoving()
		}
		s.mu.Lock()
		s.enter(phaseTransferring)
		s.startExpiry(time.Second)
		s.mu.Unlock()
		(*stateMachine)(n.clusterNode).ServingChanged(false)
		time.Sleep(2 * moveTimeout)
		require.True(t, travels())
		(*stateMachine)(n.clusterNode).ServingChanged(true)
		require.True(t, travels())
		time.Sleep(moveTimeout)
		require.False(t, travels())
		s.end()
	})
}

// A subscription ends after a message was routed to it, and before the session has the message. The
// session gets the message only if it has another subscription for it.
func TestMessageThatCameTooLateForASubscription(t *testing.T) {
	for _, other := range []string{"t", "u", "$share/g/t"} {
		n := newSending(t)
		s := n.member("client", "+")
		sub := s.subs["+"]
		n.subscribeToo(s, other)
		require.NotNil(t, s.unsubscribe("+"))
		sc := n.b.newBatch()
		m := &core.Message{TopicName: "t", QoS: 1}
		pk := publishOfShared(m)
		sc.routed.beginAgain(&pk, m, sc.nano)
		require.Equal(t, other == "t", n.b.deliver(sc, sub, 1, false, nil, ""))
		sc.release()
	}
}

// storeFailures make a node refuse messages of other nodes, until the returned function is called.
var storeFailures = map[string]func(n *sending) (works func()){
	"it could not write": func(n *sending) (works func()) {
		n.finishChange(9)
		h := &n.sharedWriter.health
		h.since = time.Now()
		h.phase.Store(uint32(refusingWrites))
		return func() { h.works() }
	},
	"it could not read sessions": func(n *sending) (works func()) {
		n.appliedAt.Store(9)
		n.failovers.markUnreadable([]*fsm.Session{{Subscriptions: map[string][]byte{"t": nil}}})
		return func() {
			n.failovers.markReadable()
			n.finishChange(9)
		}
	},
}

// Guarantee 5: a node has refused a message of another node while the shared store failed. When the
// store works again, newer ones wait until that node has heard of the refusal. Otherwise the heir
// would take the refused message for one that the session has had, and it would be lost. See
// TestChaosWithSharedStoreOnDisk with the seed 1798050976798391.
func TestNothingIsAcceptedRightBehindARefusal(t *testing.T) {
	for name, refuse := range storeFailures {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newSending(t, "x")
				shareStore(n.clusterNode)
				s := n.member("m", "t")
				s.expiry, s.durable = 60, true
				queued := func() int {
					s.mu.Lock()
					defer s.mu.Unlock()
					return s.queue.Len()
				}
				began := time.Now()
				n.replicator = calling{n.replicator, func(string) ([]byte, error) {
					if time.Since(began) < time.Minute {
						return nil, errors.New("no answer")
					}
					return nil, nil
				}, new([]string)}
				works := refuse(n)
				var refused atomic.Bool
				receive := func() {
					r := &routed{packet: &packets.Publish{TopicName: "t", QoS: 1}, id: msgID{Origin: 4}}
					b := appendForward(newBatchBuffer(), r, nil)
					stampBatch(b, batchID{index: 9, number: 1})
					(*stateMachine)(n.clusterNode).Receive("x", b,
						func(err error) { refused.Store(err != nil) })
				}
				receive()
				require.True(t, refused.Load())
				works()
				for range 2 {
					go receive()
					synctest.Wait()
					require.Equal(t, time.Since(began) >= time.Minute, queued() > 0)
					time.Sleep(2 * time.Minute)
					synctest.Wait()
				}
				require.Equal(t, 2, queued())
			})
		})
	}
}

// The sender has heard of a refusal when it has handled the results of all batches up to that one.
func TestRefusalIsHeardWhenTheBatchIsSettled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		n.publishThen("x", "1", packets.ServerUnavailable)
		n.publishThen("x", "2", packets.Success)
		n.forwarder.peer("x").flush()
		heard := false
		go func() {
			req := codec.AppendUint(newRequest(callAwaitRejected), 1)
			_, err := (*stateMachine)(n.clusterNode).Serve(t.Context(), "x", req)
			heard = err == nil
		}()
		synctest.Wait()
		require.False(t, heard)
		batches := n.take()
		batches[0].done(errors.New("refused"))
		synctest.Wait()
		require.True(t, heard)
		batches[1].done(nil)
	})
}

// Guarantee 8: the shared store recovers while this node handles a batch from another node. It has
// refused a message of the batch, so it must refuse later ones as well. Otherwise the subscriber
// would get them before the refused one, which the publisher sends again.
func TestBatchIsRefusedToItsEnd(t *testing.T) {
	for name, refuse := range storeFailures {
		t.Run(name, func(t *testing.T) {
			n := newSending(t)
			shareStore(n.clusterNode)
			s := n.member("m", "t")
			s.expiry, s.durable = 60, true
			works := refuse(n)
			sc := n.b.newBatch()
			var err error
			nodeBatchOf(sc).store, err = n.placement.viewStore("x", 9)
			require.NoError(t, err)
			for range 2 {
				r := &routed{
					packet: &packets.Publish{TopicName: "t", QoS: 1}, id: msgID{Origin: 4, Number: 1},
				}
				in := &inbound{id: batchID{index: 9}}
				in.wait.setUp(in)
				n.receiveOne(sc, codec.NewReader(appendForward(nil, r, nil)), in)
				code := in.wait.result()
				require.Equal(t, packets.ImplementationSpecificError, code)
				works()
			}
			require.Zero(t, s.queue.Len())
		})
	}
}

// Guarantee 4: a QoS 2 message is refused because the shared store does not respond. It must not be
// recorded as delivered, so that the subscriber gets it when the publisher sends it again.
func TestRefusedMessageMayComeAgain(t *testing.T) {
	n := newSending(t)
	shareStore(n.clusterNode)
	s := n.b.newSession("client")
	s.expiry = max(s.expiry, 60)
	s.setDurable(true)
	deliver := func(again uint64) packets.ReasonCode {
		sc := n.b.newBatch()
		defer sc.release()
		m := &core.Message{
			TopicName: "t", QoS: 2, Publisher: "pub",
			Origin: &core.Origin{PacketID: 7, At: n.clock.Next(), Again: again},
		}
		pk := publishOfShared(m)
		sc.routed.beginAgain(&pk, m, sc.nano)
		sc.routed.origin = m.Origin
		require.True(t, s.deliverQueued(sc, new(subscription), core.Entry{Msg: m, QoS: 2}, ""))
		code := packets.Success
		if a := sc.routed.wait; a != nil {
			a.then(func(c packets.ReasonCode) { code = c })
		}
		return code
	}
	n.sharedWriter.health.phase.Store(uint32(refusingWrites))
	require.Equal(t, packets.ImplementationSpecificError, deliver(0))
	require.Zero(t, s.queue.Len())
	n.sharedWriter.health.phase.Store(uint32(healthy))
	require.Equal(t, packets.Success, deliver(n.clock.Next()))
	require.Equal(t, 1, s.queue.Len())
	require.Equal(t, packets.Success, deliver(n.clock.Next()))
	require.Equal(t, 1, s.queue.Len(), "and not twice")
}

// Guarantee 7: the same for a member of a shared group.
func TestRefusedMessageMayComeAgainToAGroup(t *testing.T) {
	n := newSending(t)
	shareStore(n.clusterNode)
	s := n.b.newSession("client")
	s.expiry = 60
	s.setDurable(true)
	m := &core.Message{
		TopicName: "t", QoS: 2, Publisher: "pub",
		Origin: &core.Origin{PacketID: 7, At: n.clock.Next()},
	}
	for _, phase := range []healthState{refusingWrites, healthy} {
		n.sharedWriter.health.phase.Store(uint32(phase))
		sc := n.b.newBatch()
		pk := publishOfShared(m)
		sc.routed.beginAgain(&pk, m, sc.nano)
		sc.routed.origin = m.Origin
		require.True(t, n.b.deliverAcked(sc, &subscription{s: s}, 2, false, nil, "$share/g/t"))
		require.Equal(t, phase == healthy,
			n.state.Delivered.Has("pub", m.Origin, dedup.GroupOf("$share/g/t")))
	}
}

// Guarantee 3: a client's session ended with its connection to a lost node. While its heir removes
// the session, the client connects again. The removal must not delete the record of the new
// connection.
func TestEndOfAnInheritedSessionReleasesNobody(t *testing.T) {
	for name, claimedBy := range map[string]string{
		"claimed here":      "self",
		"claimed elsewhere": "other", "not claimed": "",
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newSending(t, "other")
			var proposed [][]byte
			n.replicator = proposing{n.replicator.(idle), &proposed}
			n.state.Facts().Owners["client"] = &fsm.Owner{
				Node: claimedBy, Home: "self", Epoch: 9, Settled: 3,
				Since: 5,
			}
			s := n.restoreSession(&failoverSession{
				ClientID: "client", Kept: &fsm.Session{},
				Owner: *n.state.Facts().Owners["client"],
			})
			s.finishRestore()
			s.end()
			synctest.Wait() // its time is over as well
			for _, cmd := range proposed {
				if bytes.HasPrefix(cmd, fsm.ReleaseCommand("client", 0)[:2]) {
					(*stateMachine)(n.clusterNode).Apply(1, "self", cmd)
				}
			}
			require.Equal(t, claimedBy != "", n.state.Owner("client") != nil, name)
		})
	}
}

// Guarantee 4: a node was killed and has restarted. Until it has caught up with the replicated log,
// its state may be old, so it does not hand over sessions.
func TestNodeThatIsNotUpHandsOutNoSessions(t *testing.T) {
	n := newAgreed(t).n
	n.state.Facts().Owners["client"] = &fsm.Owner{Node: "x", Home: "self", Epoch: 9, Settled: 3}
	n.state.KeepForTest("client").Expiry = 60
	for _, kind := range []byte{callOffer, callFetch} {
		req := codec.AppendUint(codec.AppendString(newRequest(kind), "client"), 9)
		_, err := (*stateMachine)(n).Serve(t.Context(), "x",
			codec.AppendUint(codec.AppendBool(req, false), 0))
		require.ErrorIs(t, err, errNotJoined)
	}
}
