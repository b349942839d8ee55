package tenants_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
	"github.com/shoalmq/shoal/tenants"
)

// fill gives a tenant one of everything on each node.
func fill(w *world, tenant string) {
	for node := range 3 {
		away := w.connect(node, tenant, fmt.Sprint("away", node), persistent)
		away.Subscribe(1, "queued", "$share/g/queued")
		away.Disconnect()
		c := w.connect(node, tenant, fmt.Sprint("here", node), withWill(fmt.Sprint("will/", node), "x", true))
		c.Publish(1, "queued", "x")
		c.PublishRetained(1, fmt.Sprint("retained/", node), "x")
		c.Publish(1, "$delayed/100/later", "x")
	}
	time.Sleep(time.Second)
}

func names(w *world, prefix string, limit int) (all []string) {
	for p := (shoal.Paging{Limit: limit}); ; {
		page, err := w.managers[1].List(w.t.Context(), prefix, p)
		require.NoError(w.t, err)
		require.Empty(w.t, page.Unanswered)
		for _, t := range page.Items {
			all = append(all, t.Name)
		}
		if page.Next == "" {
			return all
		}
		p.Cursor = page.Next
	}
}

func TestList(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, setup{config: tenants.Config{Defaults: tenants.Limits{Sessions: 10}}}, func(t *testing.T, w *world) {
		require.Empty(t, names(w, "", 0))
		w.connect(0, "a-stored traffic", "c").Disconnect()
		time.Sleep(3 * time.Minute)
		w.connect(2, "a", "c").Disconnect()
		w.limit("b", tenants.Limits{Connections: 3})
		fill(w, "acme")
		for _, limit := range []int{0, 1, 3} {
			require.Equal(t, []string{"a", "a-stored traffic", "acme", "b"}, names(w, "", limit))
		}
		require.Equal(t, []string{"acme"}, names(w, "ac", 1))

		got := w.get("acme")
		require.Positive(t, got.Usage.QueuedBytes*got.Usage.RetainedBytes*got.Usage.DelayedBytes)
		got.Usage.QueuedBytes, got.Usage.RetainedBytes, got.Usage.DelayedBytes = 0, 0, 0
		require.Equal(t, tenants.Usage{Connections: 3, Sessions: 6, Subscriptions: 6, RetainedMessages: 3, DelayedMessages: 3}, got.Usage)
		b := w.get("b")
		require.Equal(t, tenants.Limits{Connections: 3}, b.Limits)
		require.Equal(t, []int64{3, 10, tenants.Unlimited}, []int64{b.Effective.Connections, b.Effective.Sessions, b.Effective.QueuedBytes})

		require.NoError(t, w.managers[0].SetDefaults(tenants.Limits{Sessions: 1}))
		w.connect(0, "b", "1")
		require.Equal(t, packets.QuotaExceeded, w.try(0, "b", "2").Ack.ReasonCode)
	})
}

func TestSlips(t *testing.T) {
	inBubble(t, setup{}, func(t *testing.T, w *world) {
		m, ctx := w.managers[0], t.Context()
		w.connect(0, "acme", "c")
		for _, do := range []func(context.Context, string) error{m.Suspend, m.Resume, m.Delete} {
			require.ErrorIs(t, do(ctx, "Acme"), tenants.ErrUnknownTenant)
			require.ErrorIs(t, do(ctx, ""), shoal.ErrInvalidArgument)
			require.ErrorIs(t, do(ctx, "+"), shoal.ErrInvalidArgument)
		}
		require.ErrorContains(t, m.SetLimits(ctx, "acme", tenants.Limits{Sessions: -2}), "sessions is -2")
		_, err := m.List(ctx, "", shoal.Paging{Cursor: "?"})
		require.ErrorIs(t, err, shoal.ErrInvalidArgument)
		require.Equal(t, []string{"acme"}, names(w, "", 0))

		_, err = w.single.Table("shoal.tenants").Put(ctx, shoal.Record{Key: "acme", Value: []byte("{")})
		require.NoError(t, err)
		require.Equal(t, tenants.Suspended, w.get("acme").State)
		require.NoError(t, m.Resume(ctx, "acme"))
		w.connect(0, "acme", "c")
	})
}

func TestOneOptionRunsTheManager(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		app, manager := setup{}.application(t)
		b, err := shoal.New(app.Options...)
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
		w := &world{t: t, single: b}
		w.connect(0, "", "c")
		w.connect(0, "acme", "c")
		require.NoError(t, manager.Suspend(t.Context(), "acme"))
		require.Equal(t, packets.NotAuthorized, w.try(0, "acme", "c").Ack.ReasonCode)

		forgotten, err := tenants.New(tenants.Config{})
		require.NoError(t, err)
		require.ErrorContains(t, forgotten.Suspend(t.Context(), "acme"), "shoal.WithHook")
	})
}

func TestSuspend(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		c, other := w.connect(2, "acme", "c", persistent), w.connect(2, "other", "c")
		c.Subscribe(1, "t")
		require.NoError(t, w.managers[0].Suspend(t.Context(), "acme"))
		require.Equal(t, "your tenant is suspended", c.ExpectDisconnect(packets.NotAuthorized).Properties.ReasonString.Value)
		w.limit("acme", tenants.Limits{Sessions: 5})
		w.refused(packets.NotAuthorized, "acme", "c", persistent)
		require.True(t, other.Connected())
		require.NoError(t, w.broker(0).Publish(t.Context(), shoal.Message{TopicName: shoal.TenantPrefix("acme") + "t", Payload: []byte("x"), QoS: 1}))
		require.NoError(t, w.managers[0].Resume(t.Context(), "acme"))
		w.connect(1, "acme", "c", persistent).ExpectPublish("t", "x")
	})
}

func exchange(w *world, node, messages int) {
	c := w.connect(node, "acme", fmt.Sprint(node))
	c.Subscribe(1, fmt.Sprint(node))
	for range messages {
		c.Publish(1, fmt.Sprint(node), "x")
		c.Receive()
	}
	c.Quiesce()
}

func TestTrafficSurvives(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	inCluster(t, setup{cluster: []clustertest.Option{clustertest.WithDisk()}}, func(t *testing.T, w *world) {
		expect := func(n uint64) {
			t.Helper()
			got := w.get("acme").Traffic
			require.Equal(t, []uint64{n, n}, []uint64{got.MessagesReceived, got.MessagesSent})
			require.Greater(t, min(got.BytesReceived, got.BytesSent), 8*n)
		}
		for node := range 3 {
			exchange(w, node, 10)
		}
		for range 70 { // also while it is being stored
			time.Sleep(time.Second / 2)
			expect(30)
		}
		exchange(w, 2, 5)
		w.cluster.Stop(2)
		expect(35)
		w.cluster.Restart(2)
		exchange(w, 2, 5)
		exchange(w, 0, 7) // these are lost
		w.kill(0)
		expect(40)
	})
}

func TestRestartAndBackupKeepTenants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := setup{options: []shoal.Option{shoal.WithStorage(memory.New())}}
		w, stop := startSingle(t, s)
		fill(w, "acme")
		w.limit("acme", tenants.Limits{Sessions: 3, RetainedMessages: 6})
		require.NoError(t, w.managers[0].Suspend(t.Context(), "acme"))
		time.Sleep(time.Second)
		want := w.get("acme")
		stop()
		w, _ = startSingle(t, s)
		var backup bytes.Buffer
		_, err := w.single.Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		restored, _ := startSingle(t, setup{options: []shoal.Option{shoal.WithStorage(memory.New())}})
		_, err = restored.single.Restore(t.Context(), &backup, shoal.BackupOptions{TempDir: t.TempDir()})
		require.NoError(t, err)
		for _, w := range []*world{w, restored} {
			time.Sleep(time.Second)
			require.Equal(t, want, w.get("acme"))
			w.refused(packets.NotAuthorized, "acme", "away0", persistent)
			require.NoError(t, w.managers[0].Resume(t.Context(), "acme"))
			w.refused(packets.QuotaExceeded, "acme", "new")
			require.Equal(t, packets.QuotaExceeded, w.connect(0, "acme", "away0", persistent).PublishRetained(1, "new", "x"))
		}
	})
}

// expectDeleted checks that nothing of acme is left, and that other has all of fill.
func expectDeleted(t *testing.T, w *world) {
	t.Helper()
	got := w.get("acme")
	require.Equal(t, tenants.Tenant{Name: "acme", State: tenants.Deleted, Effective: got.Effective}, got)
	require.Equal(t, []string{"other"}, names(w, "", 0))
	require.EqualValues(t, 3, w.get("other").Usage.DelayedMessages)
	require.True(t, w.connect(1, "other", "away0", persistent).Ack.SessionPresent)
	w.refused(packets.NotAuthorized, "acme", "away0", persistent)
	require.ErrorIs(t, w.managers[1].Resume(t.Context(), "acme"), tenants.ErrUnknownTenant)
	require.NoError(t, w.managers[1].Delete(t.Context(), "acme"))
	err := w.broker(1).Publish(t.Context(), shoal.Message{TopicName: shoal.TenantPrefix("acme") + "t", Payload: []byte("x"), Retain: true})
	require.ErrorContains(t, err, "was deleted")

	w.limit("acme", tenants.Limits{})
	c := w.connect(1, "acme", "away0", persistent)
	require.False(t, c.Ack.SessionPresent)
	c.Subscribe(1, "#")
	c.ExpectNothing(101 * time.Second)
	require.Zero(t, w.get("acme").Traffic.MessagesReceived)
}

func TestDelete(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		fill(w, "acme")
		time.Sleep(31 * time.Second) // the traffic is stored
		fill(w, "acme")
		fill(w, "other")
		require.NoError(t, w.managers[2].Delete(t.Context(), "acme"))
		expectDeleted(t, w)
	})
}

// Tenants share the pauses of their deletions. The application is called for one after the other.
func TestManyTenantsAreDeletedTogether(t *testing.T) {
	var calls atomic.Int32
	inBubble(t, setup{config: tenants.Config{Delete: func(context.Context, string) error {
		assert.EqualValues(t, 1, calls.Add(1))
		time.Sleep(time.Millisecond)
		calls.Add(-1)
		return nil
	}}}, func(t *testing.T, w *world) {
		began := time.Now()
		var deleting sync.WaitGroup
		for i := range 30 {
			name := fmt.Sprint("t", i)
			w.limit(name, tenants.Limits{})
			deleting.Go(func() { assert.NoError(t, w.managers[0].Delete(t.Context(), name)) })
		}
		deleting.Wait()
		require.Less(t, time.Since(began), 5*time.Second)
	})
}

func TestDeletionSurvivesARestartMidway(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	for i, after := range []time.Duration{0, 20 * time.Millisecond, 300 * time.Millisecond, 5 * time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			var down atomic.Bool
			down.Store(true)
			s := setup{cluster: []clustertest.Option{clustertest.WithDisk()}, sharedStore: i == 0}
			s.config.Delete = func(context.Context, string) error {
				if down.Load() {
					return errors.New("the database is down")
				}
				return nil
			}
			inCluster(t, s, func(t *testing.T, w *world) {
				fill(w, "acme")
				fill(w, "other")
				ctx, cancel := context.WithCancel(t.Context())
				result := make(chan error)
				go func() { result <- w.managers[2].Delete(ctx, "acme") }()
				for w.get("acme").State != tenants.Deleting {
					time.Sleep(time.Millisecond)
				}
				time.Sleep(after)
				cancel()
				require.ErrorIs(t, <-result, context.Canceled)
				for node := range 3 {
					w.cluster.Kill(node)
				}
				w.cluster.StartAgain(1)
				w.cluster.Restart(2)
				time.Sleep(30 * time.Second)
				require.Equal(t, "the database is down", w.get("acme").Problem)
				require.ErrorIs(t, w.managers[1].SetLimits(t.Context(), "acme", tenants.Limits{}), shoal.ErrConflict)
				down.Store(false)
				w.cluster.Restart(0)
				time.Sleep(10 * time.Second)
				expectDeleted(t, w)
			})
		})
	}
}

func TestNodesForgetTenantsThatHaveNothing(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, setup{config: tenants.Config{Defaults: tenants.Limits{Sessions: 1}}}, func(t *testing.T, w *world) {
		for i := range 9 {
			w.connect(i%3, fmt.Sprint(i), "c").Disconnect()
		}
		require.Len(t, inventory.Of(w.broker(0)).Tenancy().Names(), 9)
		time.Sleep(150 * time.Second)
		for node := range 3 {
			require.Empty(t, inventory.Of(w.broker(node)).Tenancy().Names())
		}
		require.Len(t, names(w, "", 0), 9, "their traffic stays")
	})
}

func TestSecondDeletionCallsTheProgramAgain(t *testing.T) {
	var calls atomic.Int32
	inBubble(t, setup{config: tenants.Config{Delete: func(context.Context, string) error {
		calls.Add(1)
		return nil
	}}}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{})
		for range 2 {
			require.NoError(t, w.managers[0].Delete(t.Context(), "acme"))
		}
		require.EqualValues(t, 2, calls.Load())
	})
}

func TestTenantSaysWhatItsLimitsHaveDone(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{Connections: 1, QueuedBytes: 64, MessagesPerSecond: 1})
		away := w.connect(0, "acme", "away", persistent)
		away.Subscribe(1, "t")
		away.Disconnect()
		pub := w.connect(2, "acme", "pub")
		require.Empty(t, w.get("acme").Problem)
		w.refused(packets.QuotaExceeded, "acme", "third")
		pub.Publish(1, "t", "x")
		pub.Publish(1, "t", "x")
		require.Equal(t, "in the last minute, clients were refused at the limit of connections; messages were "+
			"dropped at the limit of queued bytes; publishers were slowed down to the rates", w.get("acme").Problem)
		status, err := w.broker(1).ClusterStatus(t.Context())
		require.NoError(t, err)
		require.Contains(t, fmt.Sprint(status.Warnings), `the tenant "acme" loses messages`)
		time.Sleep(61 * time.Second)
		require.Empty(t, w.get("acme").Problem)
	})
}

func TestPropertiesCountAsRetainedBytes(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{RetainedBytes: 4000})
		c := w.connect(0, "acme", "device")
		retain := func(p packets.Properties) packets.ReasonCode {
			return c.PublishWith(&packets.Publish{
				TopicName: "t", Payload: []byte("x"), QoS: 1, Retain: true, Properties: p,
			})
		}
		long := strings.Repeat("x", 4000)
		for _, p := range []packets.Properties{
			{UserProperties: []packets.UserProperty{{Key: "k", Value: long}}},
			{UserProperties: make([]packets.UserProperty, 1000)},
			{CorrelationData: []byte(long)},
			{ContentType: packets.Some(long)},
			{ResponseTopic: packets.Some(long)},
		} {
			require.Equal(t, packets.QuotaExceeded, retain(p))
		}
		require.False(t, retain(packets.Properties{CorrelationData: make([]byte, 3000)}).IsError())
		require.InDelta(t, 3000, w.get("acme").Usage.RetainedBytes, 50)
		c.PublishRetained(1, "t", "")
		require.Zero(t, w.get("acme").Usage.RetainedBytes)
	})
}

func TestRestoreNamesTheTenantsThatItResumes(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		manager := w.managers[0]
		for _, tenant := range []string{"active", "before", "deleted", "suspended"} {
			w.limit(tenant, tenants.Limits{Connections: 5})
		}
		require.NoError(t, manager.Suspend(t.Context(), "before"))
		var backup bytes.Buffer
		_, err := w.broker(0).Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		require.NoError(t, manager.Suspend(t.Context(), "suspended"))
		w.limit("new", tenants.Limits{Connections: 5})
		require.NoError(t, manager.Suspend(t.Context(), "new"))
		require.NoError(t, manager.Delete(t.Context(), "deleted"))
		resumed := func(o shoal.BackupOptions) string {
			summary, err := w.broker(0).Restore(t.Context(), bytes.NewReader(backup.Bytes()), o)
			require.NoError(t, err)
			return summary.Resumed
		}
		require.Equal(t, `2 tenants ("deleted", "suspended")`, resumed(shoal.BackupOptions{}))
		require.Equal(t, `1 tenant ("new")`, resumed(shoal.BackupOptions{Replace: true}))
	})
}
