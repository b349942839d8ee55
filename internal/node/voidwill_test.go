package node

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/fsm"
)

// failingProposals is alone, but its ProposeAsync fails as long as fails is set.
type failingProposals struct {
	alone
	fails *atomic.Bool
}

func (f failingProposals) ProposeAsync(cmd []byte, done func(any, error)) {
	if f.fails.Load() {
		if done != nil {
			done(nil, errs.ErrNotReplicated)
		}
		return
	}
	f.alone.ProposeAsync(cmd, done)
}

// [MQTT-3.14.4-3]: a client has sent DISCONNECT. Before the cluster knows that, the client's node
// gets a snapshot, so that its proposals fail and it inherits its own wills. The will is void all
// the same, and the cluster learns that.
func TestWillStaysVoidWhenItsNodeBeginsAnew(t *testing.T) {
	for _, due := range []bool{false, true} {
		t.Run(fmt.Sprint("due ", due), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newPublishing(t)
				defer n.Member.Internals().Wg.Wait()
				defer (*n.Member.Internals().Cancel)()
				log := failingProposals{n.Replicator().(alone), new(atomic.Bool)}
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
				require.Empty(t, n.take(), "the will was published")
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
