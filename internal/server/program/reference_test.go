package program

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/server/config"
)

func TestServerReference(t *testing.T) {
	a := &App{Loaded: new(config.Loaded)}
	a.Listeners = []config.Listener{{Address: "ws://a:80"}, {Address: "tcp://0.0.0.0:1883"}}
	require.Empty(t, a.serverReference())
	a.Listeners = append(a.Listeners, config.Listener{Address: "tls://b:8883"})
	require.Equal(t, "b:8883", a.serverReference())
	a.Cluster.ServerReference = "c:1"
	require.Equal(t, "c:1", a.serverReference())
}
