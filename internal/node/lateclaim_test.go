package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
)

// lateLog is a cluster that applies each command after a minute.
type lateLog struct{ alone }

func (l lateLog) ProposeAsync(cmd []byte, done func(any, error)) {
	time.AfterFunc(time.Minute, func() { l.alone.ProposeAsync(cmd, done) })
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
		n := newSending(t)
		defer (*n.Member.Internals().Cancel)()
		*n.Member.Internals().Replicator = lateLog{alone{n.Replicator().(idle), n.State()}}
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
