package forward

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

// lastCall is a cluster that keeps the request of its last call.
type lastCall struct {
	membership.Replicator
	request []byte
}

func (c *lastCall) Call(_ context.Context, _ string, request []byte) ([]byte, error) {
	c.request = request
	return nil, nil
}

// Package engine has samples of the messages in a batch.
func TestFormat(t *testing.T) {
	id := BatchID{Index: 201, Number: 202}
	serial := dedup.Serial{Origin: 203, Number: 204}
	formattest.Full(t, &id)
	formattest.Check(t, func(f *formattest.File) {
		b := appendBatchHeader(nil)
		StampBatch(b, id)
		setSerial(b, serial)
		committed := f.Bytes("header of a batch", b)
		read, r, err := OpenBatch(committed)
		require.NoError(t, err)
		require.Empty(t, r.Rest())
		require.Equal(t, id, read)
		require.Equal(t, serial, SerialOf(committed))

		m := new(membership.Member)
		cluster := new(lastCall)
		m.Internals().SetContext(t.Context())
		*m.Internals().Replicator = cluster
		forwarder := &Forwarder{Cluster: &engine.Cluster{Member: m}}
		require.NoError(t, forwarder.askRejected("other", id))
		f.Bytes("request, await rejected", cluster.request)
	})
}
