package guide

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

func listSensors(ctx context.Context, b *shoal.Broker) error {
	for c, err := range b.Clients(ctx, shoal.ClientQuery{Prefix: "sensor-"}) {
		if err != nil {
			return err
		}
		fmt.Println(c.ClientID, c.Node, c.State, c.Queued)
	}
	return nil
}

func TestListingClients(t *testing.T) {
	b, err := shoal.New(shoal.WithAnonymous())
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	require.NoError(t, listSensors(t.Context(), b))
	require.NoError(t, b.Shutdown(t.Context()))
	require.ErrorIs(t, listSensors(t.Context(), b), shoal.ErrClosed)
}
