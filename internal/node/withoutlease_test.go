package node

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/membership"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// leasing is a Cluster whose lease the test controls.
type leasing struct {
	membership.Replicator
	held *atomic.Bool
}

func (l leasing) Serving() bool { return l.held.Load() }

// Guarantee 3: the clients of a node without a lease may be connected to another node already.
// Nodes that have not applied the loss still send messages here, and no session may get them before
// the lease is back. See TestChaosWithSharedStore with the seed 1798265113407604.
func TestNodeWithoutALeaseDeliversNothingFromOtherNodes(t *testing.T) {
	const group = "$share/g/t"
	id := engine.MsgID{Origin: 4, Number: 2}
	arrivals := map[string]func(sm *stateMachine, accepted func(error)){
		"forwarded": func(sm *stateMachine, accepted func(error)) {
			r := engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: id, Publisher: "p"}.Build()
			sm.Receive("y", engine.AppendForward(forward.NewBatchBuffer(), r, []string{group}), accepted)
		},
		"passed on": func(sm *stateMachine, accepted func(error)) {
			p := &relay{group: group, msg: &core.Message{ID: id, TopicName: "t", QoS: 1}}
			if _, err := sm.Serve(sm.Context(), "y", relayRequest(0, p)); err == nil {
				accepted(nil)
			}
		},
	}
	endings := map[string]struct {
		happen    func(sm *stateMachine, lease *atomic.Bool)
		delivered int
	}{
		"lease is back": {func(sm *stateMachine, lease *atomic.Bool) {
			lease.Store(true)
			sm.ServingChanged(true)
		}, 1},
		"node gets a snapshot": {func(sm *stateMachine, _ *atomic.Bool) {
			_ = sm.Restore(strings.NewReader(""))
		}, 0},
		"node is given up": {func(sm *stateMachine, _ *atomic.Bool) {
			(*clusterNode)(sm).onEvicted()
		}, 0},
		"node leaves": {func(sm *stateMachine, _ *atomic.Bool) {
			sm.Member.Internals().Leaving.Store(true)
			close(sm.Member.Internals().End)
		}, 0},
	}
	for way, arrive := range arrivals {
		for name, ending := range endings {
			t.Run(way+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := newSending(t, "y")
					defer n.Member.Internals().Wg.Wait()
					defer (*n.Member.Internals().Cancel)()
					m, sm := n.member("m", group), (*stateMachine)(n.clusterNode)
					var lease, returned atomic.Bool
					var answers atomic.Int32
					*n.Member.Internals().Replicator = leasing{n.Replicator(), &lease}
					go func() {
						arrive(sm, func(error) { answers.Add(1) })
						returned.Store(true)
					}()
					time.Sleep(time.Minute)
					require.Zero(t, m.LastSeq(), "the session got the message without a lease")
					require.Zero(t, answers.Load())

					ending.happen(sm, &lease)
					synctest.Wait()
					require.True(t, returned.Load())
					require.EqualValues(t, ending.delivered, m.LastSeq())
					require.EqualValues(t, ending.delivered, answers.Load())
				})
			})
		}
	}
}
