package persist

import (
	"context"
	"log/slog"
	"testing"

	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

// lastCommit is a store that keeps the operations of its last commit.
type lastCommit struct {
	kv.FencedStorage
	ops []kv.Op
}

func (s *lastCommit) CommitFenced(_ context.Context, ops []kv.Op, _ map[string]kv.Fence,
) ([]string, error) {
	s.ops = ops
	return nil, nil
}

// namedCluster is a cluster that only knows the name of its node.
type namedCluster struct{ membership.Replicator }

func (namedCluster) Self() (membership.Node, error) { return membership.Node{Name: "node"}, nil }

// Package node has samples of the records that the Mirror copies to the store.
func TestFormat(t *testing.T) {
	store := new(lastCommit)
	m := membership.NewMember(membership.Options{Cluster: namedCluster{}, State: fsm.New(nil)})
	m.Internals().SetContext(t.Context())
	w := &Mirror{
		member: m, shared: kv.NewSharedWriter(kv.NewFencedWriter(store, slog.New(slog.DiscardHandler), nil, nil)),
	}
	(&Canary{writer: w, space: canarySpace("node", 0), run: 201, number: 202}).check()
	formattest.Check(t, func(f *formattest.File) {
		for i, name := range []string{"canary", "marker"} {
			f.Op(name, store.ops[i].Space, store.ops[i].Key, store.ops[i].Value)
		}
		f.Text("space of a further canary", canarySpace("node", 204))
	})
}
