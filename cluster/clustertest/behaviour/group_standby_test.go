package behaviour_test

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

const stickyTimeout = 2 * time.Second

func impatient(more ...shoal.Option) func() []shoal.Option {
	return strategy(shoal.SharedSticky,
		append(more, shoal.WithLimits(shoal.Limits{StickyTimeout: stickyTimeout}))...)
}

// status returns the health, and what the status says about sticky groups.
func (g *groupScene) status() (health shoal.Health, text string) {
	g.t.Helper()
	s, err := g.node(0).ClusterStatus(g.t.Context())
	require.NoError(g.t, err)
	return s.Health, strings.Join(slices.DeleteFunc(append(s.Problems, s.Warnings...),
		func(line string) bool { return !strings.Contains(line, "sticky") }), "\n")
}

// listedAsActive returns the members that an operator sees as active.
func (g *groupScene) listedAsActive() (ids []string) {
	g.t.Helper()
	for group, err := range g.node(0).SharedGroups(g.t.Context(), shoal.FilterQuery{}) {
		require.NoError(g.t, err)
		for i, m := range group.Members {
			if m.Active {
				require.Zero(g.t, i)
				ids = append(ids, m.ClientID)
			}
		}
	}
	return ids
}

// The backlog is longer than the window in memory, and its first messages are in flight.
func TestStandbyReplacesAMemberThatHangs(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, impatient(shoal.WithBacklogWindow(16)), func(t *testing.T, w *operated) {
		g := &groupScene{operated: w}
		for i, c := range []struct {
			qos  packets.QoS
			opts []option
		}{{1, nil}, {1, []option{clean}}, {2, nil}} {
			g.qos = c.qos
			id := "active" + strconv.Itoa(i)
			active, standby := g.join(1, id, c.opts...), g.join(0, "a standby", clean)
			require.Equal(t, []string{id}, g.listedAsActive())
			active.hangs.Store(true)
			began := time.Now()
			sent := g.send(60)

			time.Sleep(time.Until(began.Add(stickyTimeout * 3 / 4)))
			health, text := g.status()
			require.Equal(t, shoal.HealthOK, health)
			require.Regexp(t, `^the member "`+id+`".* group "\$share/g/jobs" has acknowledged `+
				`nothing for 1s, and a standby replaces it after 2s: .*limits.sticky-timeout\)$`, text)
			require.Empty(t, standby.take())

			time.Sleep(stickyTimeout)
			require.Equal(t, packets.ImplementationSpecificError, active.ending().ReasonCode)
			require.Equal(t, []string{"a standby"}, g.listedAsActive())
			_, text = g.status()
			require.Empty(t, text)
			got, inFlight := standby.take(), active.take()
			require.NotEmpty(t, inFlight)
			returned := g.join(1, id, c.opts...)
			time.Sleep(300 * time.Millisecond)
			if c.qos == 2 { // [MQTT-4.8.2-4]
				require.Equal(t, inFlight, returned.take())
				got = append(got, inFlight...)
			}
			require.ElementsMatch(t, sent, got)
			g.expectActive(standby)
			require.NoError(t, w.node(0).DeleteSession(t.Context(), id))
			standby.Close()
		}
	})
}

func TestActiveMemberThatIsIdleOrSlowStays(t *testing.T) {
	everywhere(t, impatient(), func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		active := g.join(1, "active")
		g.join(0, "standby")
		active.delay.Store(int64(stickyTimeout * 3 / 4))
		sent := g.send(3)
		time.Sleep(3 * stickyTimeout)
		require.Equal(t, sent, active.take())
		active.delay.Store(0)

		// It owes nothing for QoS 0, and its other subscriptions do not concern the group.
		active.hangs.Store(true)
		require.NoError(t, w.node(0).SubscribeClient(t.Context(), "active",
			packets.Subscription{TopicFilter: "other", QoS: 1}))
		w.publish(0, "other", "m")
		g.qos = 0
		g.send(3)
		time.Sleep(2 * stickyTimeout)
		require.Len(t, active.take(), 4)
		_, text := g.status()
		require.Empty(t, text)
		g.expectActive(active)
	})
}

func TestMemberThatHangsWithoutAStandbyIsAProblem(t *testing.T) {
	everywhere(t, impatient(), func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		active := g.join(1, "active")
		w.absent(0, "standby", jobsGroup)
		active.hangs.Store(true)
		sent := g.send(3)
		time.Sleep(stickyTimeout * 3 / 4)
		health, text := g.status()
		require.Equal(t, shoal.HealthOK, health)
		require.Contains(t, text, "and has no standby")
		time.Sleep(stickyTimeout)
		health, text = g.status()
		require.Equal(t, shoal.HealthDegraded, health)
		require.Contains(t, text, "and has no standby, so the group's messages wait")
		require.Nil(t, active.ending())

		standby := g.join(2, "standby")
		time.Sleep(time.Second)
		require.Equal(t, sent, standby.take())
		health, _ = g.status()
		require.Equal(t, shoal.HealthOK, health)
	})
}

// Two members on one node hang, and reconnect whenever they are replaced.
func TestEachStandbyGetsItsTurn(t *testing.T) {
	everywhere(t, impatient(), func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		hanging := []*groupMember{g.join(0, "a"), g.join(0, "b")}
		healthy := g.join(1, "c")
		for _, m := range hanging {
			m.hangs.Store(true)
		}
		sent := g.send(3)
		for range 2 {
			time.Sleep(stickyTimeout + 600*time.Millisecond)
			for i, m := range hanging {
				if m.ending() != nil {
					hanging[i] = g.join(0, m.id)
					hanging[i].hangs.Store(true)
				}
			}
		}
		require.Equal(t, sent, healthy.take())
	})
}

// A client that has stopped reads nothing either, so it cannot be sent the DISCONNECT.
func TestStandbyReplacesAMemberThatDoesNotRead(t *testing.T) {
	everywhere(t, impatient(), func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		w.connect(1, "active").Subscribe(1, jobsGroup)
		standby := g.join(0, "standby")
		w.publish(2, "jobs", slices.Repeat([]string{strings.Repeat("x", 200<<10)}, 8)...)
		time.Sleep(stickyTimeout + 2*time.Second)
		require.Len(t, standby.take(), 8)
	})
}

func TestStandbyReplacesASubscriptionOfTheProgram(t *testing.T) {
	options := func() []shoal.Option {
		return []shoal.Option{
			shoal.WithAuthenticator(joinsAnyGroup{}), shoal.WithSharedStrategy(shoal.SharedSticky),
			shoal.WithLimits(shoal.Limits{StickyTimeout: stickyTimeout}),
		}
	}
	everywhere(t, options, func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		sub, err := w.node(1).Subscribe(t.Context(), []string{jobsGroup},
			shoal.SubscribeOptions{Name: "active", AcknowledgeByHand: true})
		require.NoError(t, err)
		defer sub.Close()
		standby := g.join(0, "standby")
		sent := g.send(3)
		time.Sleep(stickyTimeout + time.Second)
		require.Equal(t, sent, standby.take())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for err == nil {
			_, err = sub.Next(ctx)
		}
		require.ErrorContains(t, err, "a standby of its group replaces it")
	})
}

// While the store hangs, it is the broker that holds back the QoS 2 messages.
func TestActiveMemberStaysWhileTheStoreHangs(t *testing.T) {
	store := clustertest.NewSharedStorage()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		g := &groupScene{operated: &operated{t: t, cluster: c}, qos: 2}
		active := g.join(1, "active")
		g.join(0, "standby")
		active.delay.Store(int64(100 * time.Millisecond))
		sent := g.send(3)
		store.Hang()
		time.Sleep(2 * stickyTimeout)
		store.Resume()
		time.Sleep(time.Second)
		require.Nil(t, active.ending())
		require.Equal(t, sent, active.take())
	}, clustertest.WithSharedStorage(store),
		clustertest.WithBroker(func(int) []shoal.Option { return impatient()() }))
}

// tenantByName gives each client the tenant that its user name says.
type tenantByName struct{}

func (tenantByName) Authenticate(_ context.Context, c *shoal.Credentials,
) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.UserName, Tenant: c.UserName}, nil
}

func TestEachTenantHasItsOwnActiveMember(t *testing.T) {
	options := func() []shoal.Option {
		return append(impatient()()[1:], shoal.WithAuthenticator(tenantByName{}))
	}
	everywhere(t, options, func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		x1, y1 := g.join(2, "one", user("x")), g.join(1, "one", user("y"))
		x2, y2 := g.join(0, "two", user("x")), g.join(0, "two", user("y"))
		x1.hangs.Store(true)
		for n, tenant := range []string{"x", "y"} {
			w.connect(0, "publisher", user(tenant)).Publish(1, "jobs", strconv.Itoa(n))
		}
		time.Sleep(stickyTimeout + time.Second)
		require.Equal(t, [][]int{{0}, {0}, {1}, nil},
			[][]int{x1.take(), x2.take(), y1.take(), y2.take()})
		require.Len(t, g.listedAsActive(), 2)
	})
}

// The member returns to its group with a backlog, and still hangs.
func TestStandbyPassesItsBacklogOn(t *testing.T) {
	longtest.SingleIfQuick(t)
	options := strategy(shoal.SharedSticky, shoal.WithBacklogWindow(16))
	everywhere(t, options, func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 2}
		former, standby := g.join(1, "former"), g.join(0, "standby")
		former.hangs.Store(true)
		sent := g.send(200)
		time.Sleep(time.Second)
		former.Send(&packets.Unsubscribe{PacketID: 9, TopicFilters: []string{jobsGroup}})
		former.Send(&packets.Subscribe{
			PacketID: 10, Subscriptions: []packets.Subscription{{TopicFilter: jobsGroup, QoS: 2}},
		})
		time.Sleep(3 * time.Second)
		inFlight := former.take()
		require.Less(t, len(inFlight), 50)
		require.ElementsMatch(t, sent, append(inFlight, standby.take()...))
	})
}

func TestExplanationNamesAStandby(t *testing.T) {
	everywhere(t, sticky, func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		g.join(1, "active")
		g.join(2, "standby")
		for id, want := range map[string]shoal.Verdict{
			"active": shoal.VerdictDelivered, "standby": shoal.VerdictNotDelivered,
		} {
			x, err := w.node(0).Explain(t.Context(),
				shoal.ExplainRequest{ClientID: id, Topic: "jobs"})
			require.NoError(t, err)
			require.Equal(t, want, x.Verdict, id)
		}
	})
}
