package brokertest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/storage/memory"
	"github.com/shoalmq/shoal/streams"
)

func TestNewRefusesDataWithoutAPlace(t *testing.T) {
	errorOf := func(opts ...shoal.Option) error {
		_, err := shoal.New(append(opts, shoal.WithAnonymous())...)
		return err
	}
	node := func(dir string) shoal.Option {
		return shoal.WithCluster(cluster.New(cluster.Config{Name: "c01", Dir: dir}))
	}
	require.NoError(t, errorOf(), "the smallest program")
	require.ErrorContains(t, errorOf(node("")), "set cluster.Config.Dir")
	require.NoError(t, errorOf(node(""), shoal.WithMemoryOnly()))

	for name, option := range map[string]func() shoal.Option{
		"the subscription s": func() shoal.Option {
			return shoal.WithSubscription("s", []string{"t"},
				func(context.Context, shoal.Message) error { return nil })
		},
		"a bridge": func() shoal.Option { return shoal.WithBridge(&stub{name: "b"}) },
		"a stream": func() shoal.Option {
			s, err := streams.New(streams.Config{
				Streams: []streams.Stream{{Name: "s", Filters: []string{"t"}}},
			})
			require.NoError(t, err)
			return shoal.WithHook(s)
		},
	} {
		err := errorOf(option())
		for _, text := range []string{name, "add WithStorage", "WithMemoryOnly"} {
			require.ErrorContains(t, err, text)
		}
		require.NoError(t, errorOf(option(), shoal.WithMemoryOnly()), name)
		require.NoError(t, errorOf(option(), shoal.WithStorage(memory.New())), name)
		require.NoError(t, errorOf(option(), node(t.TempDir())), name)
	}
}

func TestAddBridgeRefusesDataWithoutAPlace(t *testing.T) {
	b, err := shoal.New(shoal.WithAnonymous())
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
	err = b.AddBridge(struct{ shoal.Bridge }{&stub{name: "b"}})
	require.ErrorContains(t, err, "add WithStorage")
}

func TestNamedSubscribeRefusesDataWithoutAPlace(t *testing.T) {
	errorOf := func(name string, opts ...shoal.Option) error {
		b, err := shoal.New(append(opts, shoal.WithAnonymous())...)
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer stop(t, b)
		_, err = b.Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{Name: name})
		return err
	}
	for _, text := range []string{"the subscription s", "add WithStorage", "WithMemoryOnly"} {
		require.ErrorContains(t, errorOf("s"), text)
	}
	require.NoError(t, errorOf(""))
	require.NoError(t, errorOf("s", shoal.WithMemoryOnly()))
	require.NoError(t, errorOf("s", shoal.WithStorage(memory.New())))
}
