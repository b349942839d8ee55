package fsm

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/alone"
)

// crowd is the State of a node in a cluster of ten, and applies the commands of their devices.
type crowd struct {
	*State
	expiry uint32
}

// crowdObserver leaves out the purge of a failed node's routes, which a node does on another
// goroutine than that of the log.
type crowdObserver struct{ quietNode }

func (crowdObserver) RouteEnded(*Route, func(context.Context)) {}

const crowdNodes = 10

func crowdNode(i int) string { return "node-" + strconv.Itoa(i%crowdNodes) }

func deviceID(i int) string { return "device-" + strconv.Itoa(100_000_000+i) }

// newCrowd returns n connected devices with a Session Expiry Interval. Each has a will, a
// subscription of its own, and one that all have.
func newCrowd(n int, expiry uint32) crowd {
	c := crowd{New(crowdObserver{}), expiry}
	for i := range crowdNodes {
		c.Enter(crowdNode(i), Member{Since: 1})
	}
	for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(n) {
		id, node := deviceID(i), crowdNode(i)
		epoch := c.connect(id, node)
		subscriptions := make(map[string][]byte)
		for _, filter := range []string{"devices/" + id + "/commands/#", "devices/all/#"} {
			subscriptions[filter] = append(codec.AppendString(record.New(), filter), 1, 0, 0)
			c.SetRoute(node, filter, Members{All: 1})
		}
		if expiry > 0 {
			c.change(node, &Changes{ClientID: id, Epoch: epoch, Subscriptions: subscriptions})
		}
	}
	return c
}

func (c crowd) change(node string, changes *Changes) {
	var e Encoder
	e.Add(changes)
	c.Apply(1, node, e.Take())
}

// connect applies the commands of a CONNECT, and returns the epoch of its claim.
func (c crowd) connect(id, node string) uint64 {
	will := codec.AppendString(append(record.New(), 0, 1), "devices/"+id+"/status")
	will = codec.AppendString(append(codec.AppendString(will, "offline"), 0, 0, 0), id)
	claim := Claim{ClientID: id, Will: will, By: Creator{Known: true, Name: id}}
	if c.expiry == 0 {
		result := c.Apply(1, node, claim.BeginCommand())
		if begun, ok := result.(Begun); ok {
			return begun.Epoch
		}
		return result.(Claimed).Epoch // its move is still to come
	}
	claimed := c.Apply(1, node, claim.Command()).(Claimed)
	move := Move{ClientID: id, Claimed: claimed, Expiry: c.expiry, FailoverIndex: none}
	if claimed.Owner == "" {
		move.What = None
	}
	c.Apply(1, node, move.Command())
	meta := &Meta{Expiry: c.expiry, Creator: claim.By}
	c.change(node, &Changes{ClientID: id, Epoch: claimed.Epoch, Meta: meta})
	return claimed.Epoch
}

// disconnect applies the commands of a DISCONNECT.
func (c crowd) disconnect(id, node string, epoch uint64) {
	c.Apply(1, node, WillDoneCommand(id, epoch))
	if c.expiry == 0 {
		c.Apply(1, node, ReleaseCommand(id, epoch))
		return
	}
	meta := &Meta{
		Expiry: c.expiry, DisconnectedAt: 1_800_000_000, Creator: Creator{Known: true, Name: id},
	}
	c.change(node, &Changes{ClientID: id, Epoch: epoch, Meta: meta})
}

func (c crowd) disconnectAll(n int) {
	for i := range n {
		id := deviceID(i)
		c.disconnect(id, crowdNode(i), c.Placement(id).Epoch)
	}
}

// evict applies the eviction of node-0, as node-1 would.
func (c crowd) evict() *FailoverPlan {
	c.Leave(2, crowdNode(0))
	plan := c.PlanFailover(crowdNode(0), crowdNode(1))
	plan.Level = ConnectedLevel
	c.ReassignSessions(2, plan, crowdNode(1))
	c.ReassignRoutes(plan)
	return plan
}

// BenchmarkCrowd measures what connected devices cost a node that serves none of them. CROWD is
// their number. Run it with -benchtime 1x.
func BenchmarkCrowd(b *testing.B) {
	n, err := strconv.Atoi(os.Getenv("CROWD"))
	if err != nil {
		n = 100_000
	}
	for _, expiry := range []uint32{3600, 0} {
		b.Run(fmt.Sprint("failover/expiry=", expiry), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				before := float64(alone.Heap(b))
				c := newCrowd(n, expiry)
				b.ReportMetric((float64(alone.Heap(b))-before)/float64(n), "B/connected")
				b.StartTimer()
				c.evict()
			}
		})
		// Each device connects to another node, and then each disconnects.
		b.Run(fmt.Sprint("visit/expiry=", expiry), func(b *testing.B) {
			epochs := make([]uint64, n)
			order := rand.Perm(n)
			before := float64(alone.Heap(b))
			c := newCrowd(n, expiry)
			c.disconnectAll(n)
			absent := (float64(alone.Heap(b)) - before) / float64(n)
			for round := 1; b.Loop(); round++ {
				for _, i := range order {
					epochs[i] = c.connect(deviceID(i), crowdNode(i+round))
				}
				for _, i := range order {
					c.disconnect(deviceID(i), crowdNode(i+round), epochs[i])
				}
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N*n), "ns/device")
			b.ReportMetric(absent, "B/absent")
		})
	}
}

// All other commands wait for the eviction. It unpacks no client, except for its first sweep.
func TestWorkInTheLogDoesNotGrowWithConnectedClients(t *testing.T) {
	const n = 4 * sweptInEntry
	for _, expiry := range []uint32{3600, 0} {
		c := newCrowd(n, expiry)
		require.Len(t, c.placements, maxRecent)
		plan := c.evict()
		require.Less(t, len(c.placements), maxRecent)
		require.Empty(t, plan.Sessions)
		require.Equal(t, expiry == 0, plan.Sweep != nil)
	}
}

func TestEachWillOfAFailedNodeHasOneSuccessor(t *testing.T) {
	const n = 3000
	for _, expiry := range []uint32{3600, 0} {
		c := newCrowd(n, expiry)
		c.evict()
		var want, got []string
		for i := 0; i < n; i += crowdNodes {
			want = append(want, deviceID(i))
		}
		for _, node := range c.Members() {
			ids := slices.Collect(c.ClientsWithPendingWills(node))
			require.InDelta(t, len(want)/(crowdNodes-1), len(ids), 20, node)
			for _, id := range ids {
				wills := c.PendingWills(node, id)
				require.Len(t, wills, 1)
				require.Equal(t, expiry == 0, wills[0].Due)
				require.Contains(t, string(wills[0].Will), "devices/"+id+"/status")
				require.Equal(t, expiry > 0, c.IsOwner(node, id))
			}
			got = append(got, ids...)
		}
		require.ElementsMatch(t, want, got)
	}
}

// A client may have claimed another node before its own was evicted.
func TestWillOfAClientThatIsBackComesFirst(t *testing.T) {
	c := newCrowd(1000, 3600)
	back := deviceID(990)
	c.Apply(1, crowdNode(1), (&Claim{ClientID: back}).Command())
	c.evict()
	ids := slices.Collect(c.ClientsWithPendingWills(c.Placement(back).Due[0].Node))
	require.Greater(t, len(ids), 1)
	require.Equal(t, back, ids[0])
	require.NotContains(t, ids[1:], back)
}

// The failed node may have sent all that the session had then, but nothing later.
func TestEntriesOfAPackedSessionAreInDoubtAfterAFailover(t *testing.T) {
	c := newCrowd(1, 3600)
	id := deviceID(0)
	c.mutableSession(id).Top = 7
	c.packChanged()
	c.evict()
	owner := c.Placement(id).Owner
	require.EqualValues(t, 7, c.Stored(owner, id).Stored.MaybeSentUpTo)
	c.mutableSession(id).Top = 8
	c.packRestored()
	require.EqualValues(t, 7, c.Stored(owner, id).Stored.MaybeSentUpTo)
}

func TestSessionsThatAreNotStoredEndBeforeTheyAreSwept(t *testing.T) {
	const n = 14_000 // more than maxRecent and sweptInEntry together
	c := newCrowd(n, 0)
	for i := 0; i < n; i += 2 * crowdNodes {
		c.Apply(1, crowdNode(0), WillDoneCommand(deviceID(i), c.Placement(deviceID(i)).Epoch))
	}
	ended := make(map[string]int)
	c.OnSessionEnded(func(id string) { ended[id]++ })
	withoutWill, returning := deviceID(13_000), deviceID(13_020)
	origin, to := &session.Origin{PacketID: 1, At: 1}, dedup.Recipient{Name: "subscriber"}
	c.Delivered.Agree(withoutWill, origin, to)

	plan := c.evict()
	require.Nil(t, c.Placement(withoutWill))
	require.False(t, c.HasSession(deviceID(13_010)))
	c.connect(returning, crowdNode(1))
	require.Equal(t, 1, ended[returning])
	want := c.Checksums()

	plan.Sweep(t.Context())
	require.Equal(t, want, c.Checksums())
	require.False(t, c.Delivered.Has(withoutWill, origin, to))
	require.Len(t, ended, n/crowdNodes)
	require.Equal(t, 1, slices.Max(slices.Collect(maps.Values(ended))))
	require.False(t, c.records.hasRole(func(r *role) bool { return r.endedAt != 0 }))
}
