package node

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
)

// [MQTT-4.1.0-2]: a session ends while the Replicator refuses commands, since too much is waiting.
// The replicated log must not keep the session for the client's next connection. But a late release
// must not delete a later session of the client.
func TestRefusedReleaseIsRepeated(t *testing.T) {
	ended := fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3}
	becomes := func(o fsm.Placement) func(*sending) {
		return func(n *sending) {
			n.Member.Internals().Terms.Internals().Proposing.Lock() // Facts has no lock, and a repetition reads under this one
			defer n.Member.Internals().Terms.Internals().Proposing.Unlock()
			n.State().Facts().Placements["m"] = &o
		}
	}
	for name, tc := range map[string]struct {
		meanwhile func(*sending)
		kept      bool
	}{
		"nothing happens":          {func(*sending) {}, false},
		"a will is done":           {becomes(ended), false},
		"the client has come back": {becomes(fsm.Placement{Owner: "self", Epoch: 4, MovedEpoch: 4}), true},
		"the session is inherited": {becomes(fsm.Placement{Owner: "self", Epoch: 3, FailoverIndex: 9}), true},
		"the node is given up":     {func(n *sending) { n.Member.Internals().Terms.Internals().End() }, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newPublishing(t)
				defer n.Member.Internals().Wg.Wait()
				defer (*n.Member.Internals().Cancel)()
				log := failingProposals{n.Replicator().(alone), new(atomic.Bool)}
				log.fails.Store(true)
				*n.Member.Internals().Replicator = log
				becomes(ended)(n)
				n.State().StoreForTest("m").Expiry = 60

				n.b.Internals().NewSession("m").Internals().ProposeEnd(3)
				time.Sleep(10 * time.Second)
				synctest.Wait()
				tc.meanwhile(n)
				log.fails.Store(false)
				time.Sleep(10 * time.Second)
				synctest.Wait()
				require.Equal(t, tc.kept, n.State().Stored("self", "m") != nil)
			})
		})
	}
}

// Guarantee 5: the client has begun a new session on y, so the release of the old one has no
// effect. It is not repeated, because it would delete the new session if this node inherits that.
func TestReleaseWithoutEffectIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPublishing(t)
		defer n.Member.Internals().Wg.Wait()
		defer (*n.Member.Internals().Cancel)()
		log := failingProposals{n.Replicator().(alone), new(atomic.Bool)}
		log.fails.Store(true)
		*n.Member.Internals().Replicator = log
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "y", Owner: "self", Epoch: 4}
		n.b.Internals().NewSession("m").Internals().ProposeEnd(3)

		p := proposing{log.idle, new([][]byte)}
		*n.Member.Internals().Replicator = p
		time.Sleep(10 * time.Second)
		require.Empty(t, *p.proposed)
	})
}
