package peer

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
)

// trio starts three nodes that are connected with each other.
func trio(t *testing.T, fn func(net *memnet.Network, a *Mesh, sb *sink)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New(1)
		names := []string{"a", "b", "c"}
		meshes := make(map[string]*Mesh)
		sinks := make(map[string]*sink)
		for i, name := range names {
			meshes[name], sinks[name] = start(t, net.Host(name), name, uint64(i+1))
		}
		defer func() {
			for _, m := range meshes {
				m.Close()
			}
		}()
		for _, from := range names {
			for _, to := range names {
				if from != to {
					meshes[from].SetAddress(to, to+":9946")
					meshes[from].NodeUp(to)
				}
			}
		}
		for _, from := range names {
			for _, to := range names {
				if from != to {
					require.NoError(t, send(meshes[from], to, "first"))
				}
			}
		}
		fn(net, meshes["a"], sinks["b"])
	})
}

// Two nodes that cannot reach each other are connected through a third one, until they can.
func TestRelay(t *testing.T) {
	trio(t, func(net *memnet.Network, a *Mesh, sb *sink) {
		net.Cut("a", "b")
		began := time.Now()
		for i := range 100 {
			require.NoError(t, send(a, "b", fmt.Sprint(i)))
		}
		require.Less(t, time.Since(began), 20*time.Second)
		_, err := a.Call(context.Background(), "b", []byte("x"))
		require.NoError(t, err)
		require.Len(t, sb.got, 102, "in order, each once, after the first of a and c")

		net.Heal()
		time.Sleep(2 * directRetryInterval)
		net.Cut("a", "c")
		began = time.Now()
		require.NoError(t, send(a, "b", "direct"))
		require.Less(t, time.Since(began), time.Second)
	})
}
