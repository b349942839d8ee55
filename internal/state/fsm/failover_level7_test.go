package fsm

import (
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// quietNode ignores what a State reports.
type quietNode struct{ Node }

func (quietNode) RouteChanged(string, *Route, *Route)              {}
func (quietNode) RouteEnded(_ *Route, purge func(context.Context)) { purge(context.Background()) }
func (quietNode) ClientClaimed(string, string, bool)               {}
func (quietNode) WillClaimed(string, string, uint64, bool)         {}
func (quietNode) WillsChanged(uint64, string)                      {}
func (quietNode) SessionMoved(string, string, string)              {}
func (quietNode) SessionLacks(string, uint64)                      {}

// fleetHistory applies commands of many kinds of clients, with evictions, restarts and rejoins in
// between. It calls before ahead of each of these, and returns a hash of the states after them.
func fleetHistory(rounds, level int, shared bool, self string, before func(s *State)) uint64 {
	random := rand.New(rand.NewPCG(uint64(level), 1))
	s := New(quietNode{})
	if shared {
		s.store = Store{Sessions: SharedStore, Restored: true}
	}
	nodes := []string{"a", "b", "c", "d"}
	for _, name := range nodes {
		s.Enter(name, Member{Since: 1})
	}
	sum := fnv.New64a()
	for index := uint64(2); index < uint64(2+rounds); index++ {
		for range 250 {
			members := s.Members()
			visit(s, random, members[random.IntN(len(members))], shared)
		}
		before(s)
		var plan *FailoverPlan
		switch node := nodes[random.IntN(len(nodes))]; {
		case !s.IsMember(node):
			s.Enter(node, Member{Since: index})
			plan = s.PlanRejoin(node)
		case len(s.Members()) == 1 || random.IntN(4) == 0:
			s.Enter(node, Member{Since: index})
			plan = s.PlanFailover(node, node)
		default:
			s.Leave(index, node)
			plan = s.PlanFailover(node, s.Members()[0])
		}
		plan.Level = level
		s.ReassignSessions(index, plan, self)
		s.ReassignRoutes(plan)
		s.Apply(index, nodes[random.IntN(len(nodes))], AnnouncedCommand(index))

		c := s.Checksums()
		delete(c, "routes") // its form has changed
		delete(c, "members")
		_, _ = fmt.Fprint(sum, c, s.members, s.failures)
		for _, name := range nodes {
			counts := s.RouteCounts(name)
			_, _ = fmt.Fprint(sum, slices.Sorted(maps.Keys(counts)), counts["$share/g/t"])
		}
	}
	return sum.Sum64()
}

// visit lets a random client connect to a node. Most clients leave again.
func visit(s *State, random *rand.Rand, node string, shared bool) {
	id := fmt.Sprint("device-", random.IntN(1500))
	kind := random.IntN(20)
	claim := Claim{ClientID: id, By: Creator{Known: true, Name: []string{id, "user"}[len(id)%2]}}
	if kind == 0 {
		claim.Will = []byte("will")
	}
	claimed := s.Apply(1, node, claim.Command()).(Claimed)
	move := Move{ClientID: id, Claimed: claimed, What: None, Expiry: 60, From: none - 1}
	if in := s.Stored(claimed.Owner, id); in != nil {
		move.What = Whole
		move.FailoverIndex = in.Placement.FailoverIndex
	}
	switch kind {
	case 1: // it is still connecting
		return
	case 2: // its session ends with the connection
		move.What = Discarded
		move.Expiry = 0
	}
	s.Apply(1, node, move.Command())
	if kind == 2 {
		return
	}
	c := Changes{
		ClientID: id, Epoch: claimed.Epoch, Meta: &Meta{Expiry: 60, Creator: claim.By},
		Subscriptions: map[string][]byte{id + "/#": []byte("options"), "$share/g/t": nil},
	}
	if kind > 4 && !shared {
		c.Meta.DisconnectedAt = 1000
	}
	entry := session.Entry{Seq: claimed.Epoch, QoS: 1, Msg: new(session.Message)}
	switch kind {
	case 4, 5:
		c.Entries = append(c.Entries, entry)
	case 6:
		c.Subscriptions["$share/g/t"] = []byte("options")
	case 7:
		c.Subscriptions["long"] = make([]byte, 2000)
	case 8:
		c.Received = map[uint16]Identifier{1: {Taken: true}}
	}
	var e Encoder
	e.Add(&c)
	s.Apply(1, node, e.Take())
	s.Apply(1, node, AppendRoute(RoutesCommand(100), id+"/#", Members{All: 1}))
}

// The hashes are those of fleetHistory in release 0.7.
func TestEvictionsOfEarlierLevelsHaveTheirOldResults(t *testing.T) {
	for _, c := range longtest.Some(t, 1, []struct {
		level  int
		shared bool
		want   uint64
	}{
		{5, false, 0xc8b68994a6d33fbf},
		{6, false, 0x3f82e059b671dd0d},
		{7, false, 0x6c2b5fa292924fec},
		{6, true, 0x5569af252b19c4fb},
		{7, true, 0x51e02d13cc6ffd40},
	}) {
		require.Equal(t, c.want, fleetHistory(24, c.level, c.shared, "b", func(*State) {}), "%+v", c)
	}
}

// withWills returns an argument for fleetHistory that first connects clients with wills. The
// sessions of half of them end with their connections.
func withWills(before func(s *State)) func(s *State) {
	random := rand.New(rand.NewPCG(1, 2))
	return func(s *State) {
		for range 100 {
			members := s.Members()
			node, i := members[random.IntN(len(members))], random.IntN(600)
			id := deviceID(i)
			if p := s.Placement(id); p == nil || p.Will == nil || p.Successor != "" && i%3 == 0 {
				epoch := crowd{s, uint32(i % 2 * 60)}.connect(id, node)
				if i%5 == 0 {
					s.Apply(1, node, WillDoneCommand(id, epoch))
				}
			}
		}
		before(s)
	}
}

// The hashes are those of release 0.9, which has packed none of these clients.
func TestEvictionsOfEarlierLevelsHaveTheirOldResultsForWills(t *testing.T) {
	for _, c := range longtest.Some(t, 1, []struct {
		level  int
		shared bool
		want   uint64
	}{
		{6, false, 0x6bb0ffa0e0e1150b},
		{6, true, 0x47553f3d082fe814},
		{7, false, 0xe86dbf52233a52db},
		{7, true, 0x96cd6956405f366b},
		{9, false, 0x33d5894fa9886963},
		{9, true, 0x8e78dc7763ce59f1},
	}) {
		got := fleetHistory(16, c.level, c.shared, "b", withWills(func(*State) {}))
		require.Equal(t, c.want, got, "%+v", c)
	}
}
