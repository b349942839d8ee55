package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// sessionMove is the session "m" on its way between two nodes, while the client "p" publishes with
// the packet identifier 7.
type sessionMove struct {
	owner, here *testNode
	old, s      *engine.Session
	whole       []byte
}

func newSessionMove(t *testing.T) *sessionMove {
	t.Helper()
	m := &sessionMove{owner: newTestNode(t, "x"), here: newTestNode(t, "x")}
	m.old, m.s = m.owner.subscriber("m", "t"), m.here.subscriber("m", "t")
	setPhase(m.s, engine.PhaseFetching)
	return m
}

// commit lets nodes learn from the replicated log that the previous owner has the first
// transmission.
func (*sessionMove) commit(nodes ...*testNode) {
	for _, n := range nodes {
		n.State().Delivered.Agree("p", &core.Origin{PacketID: 7, At: 3},
			dedup.Recipient{Kind: dedup.Session, Name: "m", Seq: 1})
	}
}

func (m *sessionMove) transfer() {
	var err error
	m.whole, err = m.old.Internals().EncodeTransfer(1, 0)
	require.NoError(m.owner.t, err)
}

func (m *sessionMove) install() {
	whole, err := record.Open(m.whole)
	require.NoError(m.here.t, err)
	require.Equal(m.here.t, engine.AnswerSession, whole.Byte())
	whole.Uint()
	require.NoError(m.here.t, m.here.FinishFetch(m.s, whole))
}

// repeat lets the new owner receive a transmission with DUP that started at a moment.
func (m *sessionMove) repeat(at uint64) {
	r := engine.RoutedFixture{
		Packet: &packets.Publish{TopicName: "t", QoS: 2}, Publisher: "p",
		ID: engine.MsgID{Origin: 4, Number: at}, Origin: &core.Origin{PacketID: 7, At: at, Again: at},
	}.Build()
	m.here.machine().Receive("x", batchOf(r),
		func(error) {})
}

// Guarantee 4: a publisher repeats a message while the session of a subscriber moves. The session
// gets the repetition unless the first transmission came with the session [MQTT-4.3.3-10].
func TestArrivingSessionHasOnlyWhatWasTransferred(t *testing.T) {
	for _, c := range []struct {
		name   string
		before func(m *sessionMove)
		gets   int
	}{
		{"the previous owner had it", func(m *sessionMove) { m.commit(m.owner, m.here); m.transfer() }, 0},
		{"this node is behind the log", func(m *sessionMove) { m.commit(m.owner); m.transfer() }, 0},
		{"the previous owner got it late", func(m *sessionMove) { m.transfer(); m.commit(m.owner, m.here) }, 1},
		{"the packet identifier is used again", func(m *sessionMove) {
			m.commit(m.owner, m.here)
			m.transfer()
			m.here.State().Delivered.End("p", dedup.Key{PacketID: 7}, 4)
		}, 1},
	} {
		for name, arrive := range map[string]func(m *sessionMove){
			"gathering": func(m *sessionMove) { m.repeat(5); m.repeat(6); m.install() },
			"settling":  func(m *sessionMove) { m.install(); m.repeat(5); m.repeat(6) },
			"both":      func(m *sessionMove) { m.repeat(5); m.install(); m.repeat(6) },
			"over before the session is here": func(m *sessionMove) {
				m.repeat(5)
				m.here.State().Delivered.End("p", dedup.Key{PacketID: 7}, 6)
				m.install()
			},
		} {
			t.Run(c.name+"/"+name, func(t *testing.T) {
				m := newSessionMove(t)
				c.before(m)
				arrive(m)
				require.Equal(t, c.gets, m.s.Queue().Len())
			})
		}
	}
}

// Guarantee 8: the previous owner drops a message at a limit, and has space for a later one. The
// next owner has collected both, and must not queue the dropped one behind the later one.
func TestMessageThatWasDroppedDuringAMoveStaysDropped(t *testing.T) {
	m := newSessionMove(t)
	allocate(m.old.Internals().Offered())
	limits := m.old.Internals().Limits.Core
	limits.QueuedBytes = 5000
	m.old.Queue().SetLimits(&limits)
	var last uint64
	publish := func(size int, nodes ...*testNode) {
		last++
		r := engine.RoutedFixture{
			Packet:    &packets.Publish{TopicName: "t", QoS: 1, Payload: make([]byte, size)},
			Publisher: "p", ID: engine.MsgID{Origin: 4, Number: last},
		}.Build()
		for _, n := range nodes {
			n.machine().Receive("x", batchOf(r), func(error) {})
		}
	}
	for _, size := range []int{3000, 3000, 1} {
		publish(size, m.owner, m.here)
	}
	for range engine.MaxDuplicates { // a flood of drops does not make the move begin again
		publish(3000, m.owner)
	}
	m.transfer()
	m.install()
	var numbers []uint64
	m.s.Queue().Entries(func(e *core.Entry) { numbers = append(numbers, e.Msg.ID.Number) })
	require.Equal(t, []uint64{1, 3}, numbers)
}

// If the node takes over a session whose move has failed, it knows what all others know.
func TestFailedMoveLeavesTheCommittedDeliveries(t *testing.T) {
	for name, steps := range map[string]func(m *sessionMove){
		"committed first": func(m *sessionMove) { m.commit(m.here); m.repeat(5) },
		"repeated first":  func(m *sessionMove) { m.repeat(5); m.commit(m.here) },
	} {
		t.Run(name, func(t *testing.T) {
			m := newSessionMove(t)
			steps(m)
			m.here.DiscardFetched(m.s)
			m.here.becomeSuccessor()
			require.True(t, m.here.State().Delivered.HasAgreed("p",
				&core.Origin{PacketID: 7, At: 6, Again: 6},
				dedup.Recipient{Kind: dedup.Session, Name: "m"}))
		})
	}
}

type withBarrier struct{ membership.Replicator }

func (withBarrier) Barrier(context.Context) error { return nil }

// fetchFromX lets n fetch the empty session "m" from the node x, and collect one message during the
// first attempt. It calls asked for each request, and returns the session and the requests.
func fetchFromX(n *testNode, asked func(kind byte, old *engine.Session)) (s *engine.Session, kinds []byte) {
	n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "x", Epoch: 2}
	old := newTestNode(n.t).newSession("m")
	first := true
	n.useCluster(withBarrier{callHandler{n.Replicator(), func(_ context.Context, _ string, req []byte) ([]byte, error) {
		kind := req[len(record.New())]
		kinds = append(kinds, kind)
		asked(kind, old)
		switch kind {
		case membership.CallOffer:
			allocate(old.Internals().Offered())
			return codec.AppendUint(codec.AppendUint(membership.NewAnswer(engine.AnswerSession), 60), 0), nil
		case membership.CallFetch:
			if first {
				first = false
				n.b.Sessions().Wake("m").Internals().Collect(core.Entry{QoS: 2, Msg: &core.Message{
					ID: engine.MsgID{Origin: 1, Number: engine.MaxDuplicates}, TopicName: "t", QoS: 2,
				}}, "", nil)
			}
			return old.Internals().EncodeTransfer(n.AppliedIndex(), 0)
		}
		return codec.AppendUint(codec.AppendUint(record.New(), 0), 0), nil
	}}})
	m := fsm.Move{ClientID: "m", Claimed: fsm.Claimed{Epoch: 2, Owner: "x"}}
	s, err := n.fetch(n.t.Context(), &m, false)
	require.NoError(n.t, err)
	return s, kinds
}

// Guarantee 4: if the owner cannot tell which repetitions it has dropped since the move started,
// the next owner drops what it has collected, and starts again [MQTT-4.3.3-10].
func TestMoveBeginsAgainIfRepetitionsAreUnknown(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(n *testNode, old *engine.Session)
		gets      int
	}{
		"they are known":     {func(*testNode, *engine.Session) {}, 1},
		"the owner restarts": {func(n *testNode, _ *engine.Session) { n.failovers.advance(9) }, 0},
		"there are too many": {func(_ *testNode, old *engine.Session) {
			for number := range uint64(engine.MaxDuplicates + 1) {
				old.Internals().RecordDuplicate(engine.MsgID{Origin: 1, Number: number})
			}
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x")
				first := true
				defer n.cancel()
				s, _ := fetchFromX(n, func(kind byte, old *engine.Session) {
					if kind == membership.CallFlush && first {
						first = false
						c.meanwhile(n, old)
					}
				})
				require.Equal(t, c.gets, s.Queue().Len())
			})
		})
	}
}

// Guarantee 2: with a shared store, the next owner has accepted what it has collected without
// storing it. The previous owner stores these messages before the move is proposed.
func TestPreviousOwnerStoresWhatWasCollected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		defer n.cancel()
		useSharedStore(n.clusterNode)
		_, kinds := fetchFromX(n, func(kind byte, _ *engine.Session) {
			if kind == membership.CallStoreRouted {
				require.NotNil(t, *n.b.Sessions().Wake("m").Internals().Move(), "later messages wait for this node")
			}
		})
		require.Equal(t, membership.CallStoreRouted, kinds[len(kinds)-1])
	})
}

// Guarantee 2: a repetition is accepted only when the first transmission is stored.
func TestRepetitionWaitsForTheMove(t *testing.T) {
	m := newSessionMove(t)
	m.transfer()
	m.install()
	beginMove(m.s)
	m.repeat(5)
	m.repeat(6)
	require.Len(t, m.s.Internals().MoveWaits(), 2)
	m.s.Place().EndMove(packets.Success)
}

// Guarantee 8: a batch of a failed node is still being received when the session arrives. Earlier
// messages of that node may be missing, so the move starts again.
func TestMoveBeginsAgainAfterALateBatchOfAFailedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSessionMove(t)
		m.here.State().Leave(1, "x")
		m.here.failovers.advance(1)
		m.transfer()
		whole, err := record.Open(m.whole)
		require.NoError(t, err)
		whole.Byte()
		receiving := m.here.Routing().Enter()
		result := make(chan error, 1)
		go func() { result <- m.here.complete(t.Context(), m.s, "y", whole, 0) }()
		synctest.Wait()
		m.s.Internals().Collect(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", QoS: 1}}, "", nil)
		m.here.Routing().Leave(receiving)
		require.ErrorIs(t, <-result, engine.ErrRetryMove)
	})
}

// Guarantee 2: if the cluster evicts the next owner just before it proposes the move, the messages
// that wait for the move are refused. Otherwise they would wait forever.
func TestMessagesDoNotWaitForAMoveThatIsNotProposed(t *testing.T) {
	m := newSessionMove(t)
	m.transfer()
	m.install()
	beginMove(m.s)
	m.repeat(5)
	a := m.s.Internals().MoveWaits()[0]
	m.s.Internals().Disown(engine.PhaseEvicted)
	owners := sharedPlacement{n: m.here.clusterNode}
	require.ErrorIs(t, owners.commitMove(t.Context(), m.s, fsm.Move{}), engine.ErrSuperseded)
	require.Equal(t, packets.ServerUnavailable, a.Result())
}

// [MQTT-4.6.0-5]: a SUBSCRIBE got no SUBACK, and its client has connected to another node. That
// node must not collect messages which are not yet routed to the session's owner.
func TestSessionIsOfferedOnlyWhenItsRoutesAreKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		defer n.cancel()
		s := n.subscriber("m", "t")
		markPersistent(s)
		n.register(s)
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "x", Owner: "self", Epoch: 2}
		offered := make(chan error, 1)
		go func() {
			_, err := n.offer(t.Context(), "m", 2, false, false)
			offered <- err
		}()
		synctest.Wait()
		require.Empty(t, offered)
		propagateRoutes(n)
		require.NoError(t, <-offered)
	})
}

// Guarantee 7: a session does not move while it redelivers a message of a shared group. The session
// that moves would lack the message, and the old owner could no longer remove it from the
// replicated state. If the new owner failed, its successor would give the message to the member,
// although another one has it.
func TestSessionStaysWhileItRedelivers(t *testing.T) {
	n := newTestNode(t, "x")
	m := n.subscriber("m", testGroup)
	m.Queue().Push(core.Entry{
		Msg: &core.Message{TopicName: "t", QoS: 2}, QoS: 2, Share: testGroup,
	})
	reserved := m.Queue().Reserve(func(*core.Entry) bool { return true })
	require.Len(t, reserved, 1)
	_, err := m.Internals().EncodeTransfer(0, 1)
	require.ErrorIs(t, err, engine.ErrSessionBusy)
	require.Equal(t, engine.PhaseOwned, m.Phase())
	m.Internals().FinishRedelivery(&reserved[0], true, packets.Success, n.b.Internals().WatchEviction())
	_, err = m.Internals().EncodeTransfer(0, 1)
	require.NoError(t, err)
	require.Equal(t, engine.PhaseTransferring, m.Phase())
}

// Guarantee 4: with WithDeliveryPerSubscription, a session is not transferred between two copies of
// one message. The next owner would drop both copies that it has collected.
func TestSessionStaysBetweenTwoCopiesOfAMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		n.b.Internals().Cfg.PerSubscription = true
		m := n.subscriber("m", "t")
		e := core.Entry{Msg: &core.Message{ID: engine.MsgID{Origin: 4, Number: 1}, QoS: 1}, QoS: 1}
		routing := n.Routing().Enter()
		m.Queue().Push(e)
		result := make(chan error, 1)
		go func() {
			_, err := m.Place().Transfer(t.Context(), 0, 0)
			result <- err
		}()
		synctest.Wait()
		m.Queue().Push(e)
		n.Routing().Leave(routing)
		require.ErrorIs(t, <-result, engine.ErrSessionBusy)
		_, err := m.Place().Transfer(t.Context(), 0, 0)
		require.NoError(t, err)
	})
}

// Guarantee 4: a session has received and completed a QoS 2 message, and no other node knows this
// yet. When the session moves, the new owner learns it, so that a repetition of the message is not
// delivered.
func TestOriginsMoveWithTheirSession(t *testing.T) {
	o := &core.Origin{PacketID: 7, At: 3}
	from, to := newBareNode(t), newBareNode(t)
	s := from.n.newSession("client")
	seen := dedup.Recipient{Kind: dedup.Session, Name: "client", Filter: "f"}
	from.Delivered.Take("p", o, seen, false)
	from.Delivered.Take("p", o, dedup.Recipient{Kind: dedup.Session, Name: "another", Filter: "f"},
		false)
	answer, err := s.Internals().EncodeTransfer(0, 0)
	require.NoError(t, err)
	r, err := record.Open(answer)
	require.NoError(t, err)
	require.Equal(t, engine.AnswerSession, r.Byte())
	require.Zero(t, r.Uint())
	arriving := to.n.newSession("client")
	enterPhase(arriving, engine.PhaseFetching)
	require.NoError(t, to.n.FinishFetch(arriving, r))
	require.False(t, to.Delivered.Take("p", &core.Origin{PacketID: 7, At: 9, Again: 5}, seen, false))
	require.False(t, to.Delivered.Has("p", o, dedup.Recipient{
		Kind: dedup.Session, Name: "another",
		Filter: "f",
	}))
	require.False(t, r.More())
}

// Guarantee 7: there is no leader for a long time after a session was transferred. The move may be
// committed as soon as there is one, and would delete what the session has got for its groups.
func TestSessionTravelsUntilItsMoveCannotBeCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		s := n.newSession("client")
		travels := func() bool {
			lockSession(s)
			defer unlockSession(s)
			return s.Internals().IsMoving()
		}
		lockSession(s)
		enterPhase(s, engine.PhaseTransferring)
		s.Internals().StartExpiry(time.Second)
		unlockSession(s)
		n.machine().ServingChanged(false)
		time.Sleep(2 * membership.MoveTimeout)
		require.True(t, travels())
		n.machine().ServingChanged(true)
		require.True(t, travels())
		time.Sleep(membership.MoveTimeout)
		require.False(t, travels())
		s.End()
	})
}

// Guarantee 4: a node was killed and has restarted. Until it has caught up with the replicated log,
// its state may be old, so it does not transfer sessions.
func TestNodeThatIsNotUpHandsOutNoSessions(t *testing.T) {
	n := newBareNode(t).n
	n.State().Facts().Placements["client"] = &fsm.Placement{Node: "x", Owner: "self", Epoch: 9, MovedEpoch: 3}
	n.State().StoreForTest("client").Expiry = 60
	for _, kind := range []byte{membership.CallOffer, membership.CallFetch} {
		req := codec.AppendUint(codec.AppendString(membership.NewRequest(kind), "client"), 9)
		_, err := n.machine().Serve(t.Context(), "x",
			codec.AppendUint(codec.AppendBool(req, false), 0))
		require.ErrorIs(t, err, membership.ErrNotJoined)
	}
}
