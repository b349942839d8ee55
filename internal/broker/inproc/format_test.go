package inproc

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

// wantingCluster keeps the request of a call, and answers that the state is "wanted".
type wantingCluster struct {
	membership.Replicator
	request []byte
}

func (c *wantingCluster) Call(_ context.Context, _ string, request []byte) ([]byte, error) {
	c.request = request
	return []byte{1, stateWanted}, nil
}

func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		f.Constants("states of a named subscription", "stateUnwanted")
		m := new(membership.Member)
		cluster := new(wantingCluster)
		*m.Internals().Replicator = cluster
		require.Equal(t, stateWanted, askState(t.Context(), m, "other", "name"))
		f.Bytes("request, named state", cluster.request)

		m1 := engine.Message{TopicName: "a/b", Publisher: "p", Retain: true, Payload: []byte("text")}
		stamp := Stamp{ID: engine.MsgID{Origin: 1001, Number: 1002}, Arrived: 1003}
		m2 := Wrap(m1, stamp, "inbox")
		d := new(Delivery)
		m2.Payload = f.Bytes("envelope", m2.Payload)
		require.True(t, unwrap(&m2, d))
		require.Equal(t, m1, m2)
		require.Equal(t, stamp, d.Stamp)

		f.Constants("answers of a handler", "answerHandled")
		m1.QoS = 2
		m1.Properties.CorrelationData = []byte("c")
		item := &Item{Message: m1, Delivery: Delivery{Stamp: stamp}}
		for i, name := range []string{handleRequest, batchRequest} {
			request, err := encodeJob([]*Item{item, item}[:i+1])
			require.NoError(t, err)
			items, err := decodeJob(f.Bytes("request, "+name, request))
			require.NoError(t, err)
			require.Len(t, items, i+1)
			require.Equal(t, m1, items[i].Message)
			require.Equal(t, stamp, items[i].Delivery.Stamp)
		}

		m1.User = "user"
		request, err := encodeJob([]*Item{{Message: m1, Delivery: Delivery{Stamp: stamp}}, item})
		require.NoError(t, err)
		items, err := decodeJob(f.Bytes("request with a user", request))
		require.NoError(t, err)
		require.Equal(t, []any{m1, item.Message}, []any{items[0].Message, items[1].Message})
		m2 = Wrap(m1, stamp, "inbox")
		m2.Payload = f.Bytes("envelope with a user", m2.Payload)
		require.True(t, unwrap(&m2, d))
		require.Equal(t, m1, m2)

		refused := &Item{Delivery: Delivery{Source: new(remoteSource)}}
		aside := new(Item)
		answer := codec.AppendBytes([]byte{answerEach}, []byte{answerRefused})
		answer = codec.AppendBytes(answer, []byte{answerSetAside, 'x'})
		require.NoError(t, applyAnswer(f.Bytes("answer for a batch", answer), "", []*Item{refused, aside}))
		require.True(t, refused.Delivery.Source.(*remoteSource).refused.Load())
		require.Equal(t, "x", *aside.Delivery.aside.Load())
	})
}
