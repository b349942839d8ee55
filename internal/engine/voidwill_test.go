package engine

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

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
			done(nil, ErrNotReplicated)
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
				defer n.wg.Wait()
				defer n.cancel()
				log := failingProposals{n.replicator.(alone), new(atomic.Bool)}
				log.fails.Store(true)
				n.replicator = log
				w := &will{
					b: n.b, client: ClientInfo{ClientID: "polite"}, epoch: 4,
					message: Message{TopicName: "w", QoS: 1},
				}
				n.state.Facts().Owners["polite"] = &fsm.Owner{Due: []fsm.DueWill{{
					Epoch: 4, Node: "self", Adopted: true, Waits: !due, Will: encodeWill(w, 0),
				}}}
				voided := w.cancelByClient()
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
				require.True(t, n.state.IsWillOver("polite", 4))
				require.Empty(t, n.wills)
			})
		})
	}
}
