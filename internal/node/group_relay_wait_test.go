package node

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A publisher's message is answered soon after relayTimeout, whatever waits in front of it.
func TestRelayOfAPublisherDoesNotWaitForOthers(t *testing.T) {
	for name, c := range map[string]struct {
		redeliveries bool
		call         time.Duration
		err          error
		want         packets.ReasonCode
	}{
		"the backlog of a member":     {true, 100 * time.Millisecond, nil, packets.Success},
		"a node that does not answer": {false, relayCallTimeout, errors.New("no answer"), packets.ServerUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x")
				defer n.cancelAndWait()
				n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
				n.useCluster(slowCalls{n.Replicator(), c.call, c.err})
				relayed := func(redelivery bool) <-chan packets.ReasonCode {
					batch := n.b.NewBatch()
					done := make(chan packets.ReasonCode, 1)
					defer batch.Release()
					batch.BeginWaiting(&core.Message{ID: n.b.NewID(), TopicName: "t", QoS: 1}, core.SequenceID{}, false)
					if redelivery {
						batch.Routed().LimitToGroups()
					}
					n.relayLater(batch.Routed(), testGroup)
					batch.Routed().Pending().Then(func(code packets.ReasonCode) { done <- code })
					return done
				}
				for range 700 {
					relayed(c.redeliveries)
				}
				began := time.Now()
				require.Equal(t, c.want, <-relayed(false))
				require.LessOrEqual(t, time.Since(began), relayTimeout+relayCallTimeout+time.Second)
			})
		})
	}
}

// slowCalls answers each request for a relay after a time.
type slowCalls struct {
	membership.Replicator
	takes time.Duration
	err   error
}

func (c slowCalls) Call(context.Context, string, []byte) ([]byte, error) {
	time.Sleep(c.takes)
	return membership.NewAnswer(relayTaken), c.err
}

func TestWaitsNameTheNodeThatDoesNotAccept(t *testing.T) {
	n := newTestNode(t, "x")
	sendForGroup(n)
	require.NotContains(t, strings.Join(n.Waits(), ";"), "node x", "the batch may be new")
	require.Contains(t, strings.Join(n.Waits(), ";"), "node x")
}
