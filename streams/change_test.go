package streams_test

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

func TestFailoverKeepsThePositions(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 1200, 10)
		want := s.read(0, streams.Query{})
		for round := range 3 {
			owner := s.owner(0)
			reader := s.connect(owner+1, packets.V311, clean("reader"))
			reader.Subscribe(1, "$stream/readings/$last=1/devices/#")
			reader.ExpectPublish(want[len(want)-1].TopicName, string(want[len(want)-1].Payload))
			[]func(int){s.cluster.Kill, s.cluster.Stop, s.cluster.Kill}[round](owner)
			s.publish(owner+2, "devices/a", "meanwhile")
			reader.ExpectPublish("devices/a", "meanwhile")
			reader.Disconnect()
			got := s.read(owner+1, streams.Query{})
			require.Equal(t, positions(want), positions(got[:len(got)-1]))
			require.Equal(t, append(payloads(want), "meanwhile"), payloads(got))
			want = got
			s.cluster.Restart(owner)
			require.Equal(t, numbers(0, 1200, func(i int) bool { return i%10 == 3 }),
				payloads(s.read(owner, streams.Query{Filter: "devices/3", Last: 500})))
		}
	}, disks, shared)
}

// A message that only the owner has could lose its position to another one.
func TestNoMessageIsReadBeforeItIsStored(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		owner := s.owner(0)
		reader := s.connect(owner, packets.V5, clean("reader"))
		reader.Subscribe(1, "$stream/readings/#")
		publisher := s.connect(owner, packets.V5, clean("publisher"))
		s.cluster.Partition([]int{owner}, []int{(owner + 1) % 3, (owner + 2) % 3})
		publisher.PublishAsync(&packets.Publish{TopicName: "devices/a", Payload: []byte("lost"), QoS: 1})
		reader.ExpectNoMessage(300 * time.Millisecond)
		s.cluster.Kill(owner)
		s.cluster.Heal()
		s.publish(owner+1, "devices/a", "stored")
		require.Equal(t, []string{"stored"}, payloads(s.read(owner+2, streams.Query{})))
	}, disks)
}

func TestRestoreKeepsThePositions(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		s.config = limited(0, 200_000)
		s.start()
		s.fill(0, 3000, 10)
		time.Sleep(2 * time.Second)
		want := s.read(0, streams.Query{})
		reader := s.connect(1, packets.V5, persistent("reader"))
		reader.Subscribe(1, "$stream/readings/$from=latest/devices/a")
		reader.Disconnect()
		var file bytes.Buffer
		_, err := s.broker(1).Backup(t.Context(), &file, shoal.BackupOptions{})
		require.NoError(t, err)

		for _, kind := range []string{single, disks} {
			fresh := newSystem(t, kind)
			fresh.config = s.config
			fresh.start()
			_, err = fresh.broker(2).Restore(t.Context(), bytes.NewReader(file.Bytes()), shoal.BackupOptions{})
			require.NoError(t, err)
			fresh.publish(0, "devices/a", "new")
			fresh.restart()
			got := fresh.read(1, streams.Query{From: want[50].Position})
			require.Equal(t, append(payloads(want[50:]), "new"), payloads(got))
			require.Equal(t, positions(want[50:]), positions(got[:len(got)-1]))
			require.Equal(t, numbers(2000, 3000, func(i int) bool { return i%10 == 3 }),
				payloads(fresh.read(0, streams.Query{Filter: "devices/3", Last: 100})))
			fresh.connect(0, packets.V5, persistent("reader")).ExpectPublish("devices/a", "new")
		}

		used := newSystem(t, single)
		used.config = s.config
		used.start()
		used.publish(0, "devices/a", "too early")
		_, err = used.broker(0).Restore(t.Context(), bytes.NewReader(file.Bytes()), shoal.BackupOptions{})
		require.ErrorContains(t, err, `the stream "readings" has had messages`)

		s.publish(0, "devices/a", "since the backup")
		_, err = s.broker(2).Restore(t.Context(), &file, shoal.BackupOptions{Replace: true})
		require.NoError(t, err)
		got := s.read(1, streams.Query{From: want[50].Position})
		require.Equal(t, append(payloads(want[50:]), "since the backup"), payloads(got))
	})
}

// Scripts for release 0.9 send the header Shoal-Backup-Level, which has no effect.
func TestBackupByHTTPKeepsThePositions(t *testing.T) {
	onAll(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 5, 1)
		reader := s.connect(1, packets.V5, persistent("reader"))
		reader.Subscribe(1, "$stream/readings/$from=latest/#")
		reader.Disconnect()
		s.fill(5, 15, 1)
		const token = "the-token-of-the-operator"
		api, err := admin.New(admin.Config{
			Broker: s.broker(0), Tokens: []admin.Token{{Name: "operator", Secret: token, Role: admin.RoleOperate}},
		})
		require.NoError(t, err)

		for _, header := range []http.Header{{}, {"Shoal-Backup-Level": {"5"}}} {
			request := httptest.NewRequestWithContext(t.Context(), "GET", "/api/v2/backup", nil)
			request.Header = header
			request.Header.Set("Authorization", "Bearer "+token)
			answer := httptest.NewRecorder()
			api.ServeHTTP(answer, request)
			require.Equal(t, http.StatusOK, answer.Code)

			fresh := newSystem(t, single)
			fresh.start()
			_, err = fresh.broker(0).Restore(t.Context(), answer.Body, shoal.BackupOptions{})
			require.NoError(t, err)
			require.Equal(t, numbers(5, 15, nil), drain(fresh.connect(0, packets.V5, persistent("reader"))))
		}
	})
}

// A stream is added with one restart after another, and then gets other filters in the same way.
func TestRollingChanges(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	on(t, func(t *testing.T, s *system) {
		s.config = configOf()
		s.start()
		restart := func(node int) {
			s.cluster.Stop(node)
			s.cluster.Restart(node)
		}
		s.config = configOf(readings)
		restart(0)
		s.publish(1, "devices/a", "1")
		require.Contains(t, s.status(0), "the stream readings")
		restart(0) // the session goes to a node that has no streams
		s.publish(2, "devices/a", "2")
		require.Equal(t, []string{"1", "2"}, payloads(s.read(0, streams.Query{})))
		restart(1)
		restart(2)
		require.Empty(t, s.status(0))

		s.config = configOf(streams.Stream{Name: "readings", Filters: []string{"+/a"}})
		for node := range 3 {
			restart(node)
			s.publish(node+1, "devices/a", "both")
		}
		s.publish(0, "devices/b", "old")
		s.publish(0, "sites/a", "new")
		require.Equal(t, []string{"1", "2", "both", "both", "both", "new"},
			payloads(s.read(1, streams.Query{})))
	}, disks, shared)
}

func TestAStreamKeepsWhatAnyNodeAsksFor(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	on(t, func(t *testing.T, s *system) {
		s.with(shoal.WithAuthenticator(&rules{}))
		s.config = configOf(streams.Stream{Name: "readings", Filters: []string{"old/#"}, MaxAge: time.Hour})
		s.start()
		s.login(0, "device", "early")
		want := make(map[string][]string)
		publish := func(node int, tenant, topic string, isKept bool) {
			s.publish(node, shoal.TenantPrefix(tenant)+topic, topic)
			if isKept {
				want[tenant] = append(want[tenant], topic)
			}
		}
		s.config = configOf(streams.Stream{Name: "readings", Filters: []string{"new/#"}, MaxAge: time.Minute})
		for node := range 3 {
			s.cluster.Stop(node)
			s.cluster.Restart(node)
			require.NoError(t, s.broker(node).Ready(t.Context()))
			isMixed := node < 2
			for _, tenant := range []string{"", "early", "late"} {
				publish(2, tenant, "new/a", true) // node 2 is the last with the old filter
				publish(0, tenant, "old/a", isMixed)
			}
			require.Equal(t, isMixed, strings.Contains(s.status(0), "the stream readings"))
			require.Equal(t, isMixed, s.describe("").MaxAge == time.Hour)
		}
		for tenant, topics := range want {
			got := s.read(1, streams.Query{Filter: shoal.TenantPrefix(tenant) + "#"})
			require.Equal(t, topics, payloads(got), tenant)
		}
	}, disks, shared)
}
