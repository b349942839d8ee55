package behaviour_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// status returns what a node reports, and the states of the nodes as one text.
func (w *operated) status(i int) (shoal.ClusterStatus, string) {
	w.t.Helper()
	s, err := w.node(i).ClusterStatus(w.t.Context())
	require.NoError(w.t, err)
	require.Equal(w.t, s.Health == shoal.HealthOK, len(s.Problems) == 0, s.Problems)
	return s, strings.Join(project(s.Nodes, func(n shoal.NodeStatus) string {
		return string(n.State)
	}), " ")
}

func silent(list []shoal.Unanswered) []string {
	return project(list, func(u shoal.Unanswered) string { return u.Node })
}

func TestStatusAndDrain(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		c := w.connect(1, "c")
		c.Publish(1, "t", "x")
		s, _ := w.status(0)
		require.Equal(t, shoal.HealthOK, s.Health)
		n := s.Nodes[len(s.Nodes)/2]
		require.Equal(t, w.name(1), n.Name)
		own := w.node(1).Metrics()
		own.Latency = n.Metrics.Latency // an idle node commits too
		require.Positive(t, n.Metrics.MemoryUsed)
		own.MemoryUsed = n.Metrics.MemoryUsed // other tests share the process
		require.Equal(t, own, n.Metrics)
		require.Equal(t, shoal.Version(), n.Version)
		require.False(t, n.StartedAt.IsZero())
		require.Equal(t, w.cluster != nil, s.Clustered)
		if s.Clustered {
			require.Equal(t, []any{3, 2, release.FormatLevel, true}, []any{len(s.Nodes), s.Majority, s.Level, n.Voter})
			require.True(t, s.Nodes[w.cluster.Leader()].Leader)
			require.Positive(t, n.AppliedIndex)
		}

		require.NoError(t, w.node(0).DrainNode(t.Context(), w.name(1), shoal.DrainOptions{}))
		c.Expect(packets.TypeDisconnect)
		s, states := w.status(2)
		if s.Clustered {
			require.Equal(t, "serving draining serving", states)
			require.Equal(t, shoal.HealthDegraded, s.Health)
		} else {
			require.Equal(t, shoal.HealthDown, s.Health)
		}
	})
}

func TestKilledNodeIsMissingUntilItIsRemoved(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		ctx := t.Context()
		w.absent(0, "a")
		w.absent(1, "b")
		w.absent(2, "c")
		require.Len(t, w.ids(0, shoal.ClientQuery{}), 3)
		w.cluster.Kill(2)
		killed := time.Now()
		page, err := w.node(0).ClientsPage(ctx, shoal.ClientQuery{}, shoal.Paging{Limit: 1})
		require.NoError(t, err)
		require.Equal(t, []string{"c03"}, silent(page.Unanswered))
		page, err = w.node(0).ClientsPage(ctx, shoal.ClientQuery{}, shoal.Paging{Cursor: page.Next})
		require.NoError(t, err)
		require.Equal(t, []string{"c03"}, silent(page.Unanswered))
		require.Equal(t, "b", page.Items[0].ClientID)
		require.LessOrEqual(t, time.Since(killed), 1100*time.Millisecond, "one wait for both pages")

		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		require.Equal(t, []string{"a", "b", "c"}, w.ids(1, shoal.ClientQuery{}))
		s, states := w.status(1)
		require.Equal(t, "serving serving missing", states)
		require.Equal(t, shoal.HealthDegraded, s.Health)
		require.Contains(t, s.Problems[0], "c03")
		require.WithinDuration(t, killed, s.Nodes[2].MissingSince, 4*time.Second)
		require.ErrorAs(t, w.node(0).DrainNode(ctx, "c03", shoal.DrainOptions{}),
			new(*shoal.UnansweredError))

		follower := 1 - w.cluster.Leader()
		require.NoError(t, w.node(follower).RemoveNode(ctx, "c03"))
		s, states = w.status(follower)
		require.Equal(t, "serving serving", states)
		require.Equal(t, shoal.HealthOK, s.Health)
		w.cluster.Restart(2)
		_, states = w.status(2)
		require.Equal(t, "serving serving serving", states)
	})
}

func TestNodeWithoutAMajority(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(0)
		w.absent(0, "here", "t")
		w.absent(1, "there")
		w.cluster.Partition([]int{0}, []int{1, 2})
		time.Sleep(3 * time.Second)
		s, states := w.status(0)
		require.Equal(t, "not_serving unreachable unreachable", states)
		require.Equal(t, shoal.HealthDown, s.Health)
		var ids []string
		var partial *shoal.UnansweredError
		for c, err := range b.Clients(ctx, shoal.ClientQuery{}) {
			if !errors.As(err, &partial) {
				ids = append(ids, c.ClientID)
			}
		}
		require.Equal(t, []string{"here"}, ids)
		require.Equal(t, []string{"c02", "c03"}, silent(partial.Nodes))
		for _, id := range []string{"there", "unknown"} {
			_, err := b.Explain(ctx, shoal.ExplainRequest{ClientID: id, Topic: "t"})
			require.ErrorAs(t, err, &partial, id)
		}
		require.ErrorIs(t, b.DeleteSession(ctx, "here"), shoal.ErrNotServing)
		_, err := b.DeleteRetained(ctx, "#")
		require.ErrorIs(t, err, shoal.ErrNotServing)
		w.cluster.Heal()
		time.Sleep(10 * time.Second)
		require.Equal(t, []string{"here", "there"}, w.ids(0, shoal.ClientQuery{}))
	})
}

func TestFailingStoreAndFullDisk(t *testing.T) {
	t.Parallel()
	store := clustertest.NewSharedStorage()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		w := &operated{t: t, cluster: c}
		ctx := t.Context()
		w.absent(1, "c", "t")
		store.Fail(errors.New("away"))
		require.Error(t, w.node(0).Publish(ctx, shoal.Message{TopicName: "t", QoS: 1}))
		s, _ := w.status(0)
		require.True(t, s.Nodes[1].StoreFailing)
		require.Positive(t, s.Nodes[1].Disk.TotalBytes)
		w.explains(shoal.ExplainRequest{ClientID: "c", Topic: "t"}, "not_delivered store_away")
		require.Error(t, w.node(0).DeleteSession(ctx, "c"))
		store.Fail(nil)
		time.Sleep(10 * time.Second)
		require.NoError(t, w.node(0).DeleteSession(ctx, "c"))

		c.FullDisk(2, true)
		w.absent(0, "writes")
		time.Sleep(5 * time.Second)
		s, _ = w.status(2)
		require.NotEmpty(t, s.Nodes[2].Disk.Fault)
	}, clustertest.WithSharedStorage(store), clustertest.WithDisk())
}

// The node that is asked learns of an eviction before a successor does.
func TestListWaitsForTheSuccessors(t *testing.T) {
	t.Parallel()
	bubble.BothOf(t, 5, func(t *testing.T, c *clustertest.Cluster) {
		w := &operated{t: t, cluster: c}
		leader := c.Leader()
		dead, late := (leader+1)%5, (leader+2)%5
		for i := range 30 {
			w.absent(dead, fmt.Sprint(i))
		}
		c.Kill(dead)
		asked := (leader + 3) % 5
		c.Network().SetDelay(w.name(leader), w.name(late), 300*time.Millisecond)
		for len(c.Node(asked).Status().Nodes) == 5 {
			time.Sleep(time.Millisecond)
		}
		require.Len(t, w.ids(asked, shoal.ClientQuery{}), 30)
	})
}

func TestShortDeadlineStillGetsTheOtherNodes(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		w.absent(1, "c")
		require.Equal(t, []string{"c"}, w.ids(0, shoal.ClientQuery{})) // the cluster has level 2
		w.cluster.Pause(2)
		defer w.cluster.Resume(2)
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		page, err := w.node(0).ClientsPage(ctx, shoal.ClientQuery{}, shoal.Paging{})
		require.NoError(t, err)
		require.Len(t, page.Items, 1)
		require.Equal(t, []shoal.Unanswered{{Node: "c03", Reason: "no answer in time"}}, page.Unanswered)
	})
}

// A Cluster of the application may have none of the optional interfaces.
func TestClusterWithoutOptionalInterfaces(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		network := memnet.New(1)
		var nodes []*shoal.Broker
		var join []string
		for _, name := range []string{"a", "b"} {
			host := network.Host(name)
			c := cluster.New(cluster.Config{
				Name: name, Network: host, BindIP: host.IP(), Bootstrap: join == nil, Join: join,
			})
			b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(),
				shoal.WithCluster(struct{ shoal.Cluster }{c}))
			require.NoError(t, err)
			require.NoError(t, b.Start(ctx))
			t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
			require.NoError(t, b.Ready(ctx))
			nodes = append(nodes, b)
			join = []string{c.Addr()}
		}
		(&operated{t: t, single: nodes[1]}).absent(0, "c")
		w := &operated{t: t, single: nodes[0]}
		require.Equal(t, "b", w.client(0, "c").Node)
		s, states := w.status(0)
		require.Equal(t, "serving serving", states)
		require.Equal(t, shoal.HealthOK, s.Health)
		require.ErrorIs(t, nodes[0].RemoveNode(ctx, "b"), errors.ErrUnsupported)
	})
}
