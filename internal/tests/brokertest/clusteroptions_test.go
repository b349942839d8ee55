package brokertest

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

func TestDurabilityNames(t *testing.T) {
	for d := shoal.DurabilityDefault; d <= shoal.DurabilityFsync; d++ {
		got, err := shoal.ParseDurability(d.String())
		require.NoError(t, err)
		require.Equal(t, d, got)
	}
	d, err := shoal.ParseDurability("")
	require.NoError(t, err)
	require.Equal(t, shoal.DurabilityDefault, d)
	_, err = shoal.ParseDurability("disk")
	require.ErrorContains(t, err, `"disk" is unknown; use memory, quorum or fsync`)
}

// withoutDisk is a cluster whose log is only in memory.
type withoutDisk struct{ shoal.Cluster }

func (withoutDisk) Self() (shoal.Node, error) { return shoal.Node{Name: "self"}, nil }

func (withoutDisk) Stable() bool { return false }

func TestDurabilityIsChecked(t *testing.T) {
	for name, tc := range map[string]struct {
		d    shoal.Durabilities
		opts []shoal.Option
		want string
	}{
		"unknown":                {d: shoal.Durabilities{Broker: 9}, want: "Broker is Durability(9)"},
		"a listener there isn't": {d: shoal.Durabilities{Listeners: map[string]shoal.Durability{"tcp://:1": shoal.DurabilityMemory}}, want: `Listeners names "tcp://:1"`},
		"a wildcard":             {d: shoal.Durabilities{Topics: map[string]shoal.Durability{"a/#": shoal.DurabilityMemory}}, want: `Topics has "a/#"`},
		"half a level":           {d: shoal.Durabilities{Topics: map[string]shoal.Durability{"a/": shoal.DurabilityMemory}}, want: `Topics has "a/"`},
		"no topic":               {d: shoal.Durabilities{Topics: map[string]shoal.Durability{"": shoal.DurabilityMemory}}, want: `Topics has ""`},
		"no disk": {
			d:    shoal.Durabilities{Broker: shoal.DurabilityFsync},
			opts: []shoal.Option{shoal.WithCluster(withoutDisk{})}, want: "cluster.Config.Dir",
		},
		"no disk for a topic": {d: shoal.Durabilities{Topics: map[string]shoal.Durability{"a": shoal.DurabilityFsync}}, opts: []shoal.Option{shoal.WithCluster(withoutDisk{})}, want: "Topics[a] is fsync"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := shoal.New(append(tc.opts, shoal.WithAnonymous(), shoal.WithDurability(tc.d))...)
			require.ErrorContains(t, err, "shoal: WithDurability: ")
			require.ErrorContains(t, err, tc.want)
		})
	}
	_, err := shoal.New(shoal.WithAnonymous(), shoal.WithListen("tcp://127.0.0.1:0"), shoal.WithDurability(shoal.Durabilities{
		Broker: shoal.DurabilityMemory, Listeners: map[string]shoal.Durability{"tcp://127.0.0.1:0": shoal.DurabilityFsync, "inprocess": shoal.DurabilityQuorum},
	}))
	require.NoError(t, err)
}

// ownOnly is a Storage that only one node uses.
type ownOnly struct{ shoal.Storage }

// sharedUnfenced is a Storage that several nodes share, but that cannot refuse writes of a node
// that no longer has the session.
type sharedUnfenced struct{ shoal.Storage }

func (sharedUnfenced) Shared() bool { return true }

// The nodes of a cluster keep each session in exactly one place. New refuses a store that only one
// node uses, and a shared store without fences. The error says what to do instead.
func TestNodeOfAClusterTakesNoStorageOfItsOwn(t *testing.T) {
	for name, s := range map[string]shoal.Storage{
		"of one node":           ownOnly{},
		"shared without fences": sharedUnfenced{},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, err := shoal.New(shoal.WithAnonymous(), shoal.WithCluster(withoutDisk{}), shoal.WithStorage(s))
				require.ErrorContains(t, err, "WithStorage")
				require.ErrorContains(t, err, "cluster.Config.Dir")
				require.ErrorContains(t, err, "storage/redis")
			})
		})
	}
}
