package admin_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/storage/disk"
)

func TestDropsThatRaiseAnAlertBeginAtZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		alerts, err := os.ReadFile("../examples/deploy/monitoring/alerts.yml")
		require.NoError(t, err)
		rules := regexp.MustCompile(`shoal_messages_dropped_total{reason=~?"(.*?)"`).
			FindAllStringSubmatch(string(alerts), -1)
		require.NotEmpty(t, rules)
		b := broker(t)
		f := newFace(t, admin.Config{Broker: b})
		for _, rule := range rules {
			for reason := range strings.SplitSeq(rule[1], "|") {
				f.ok("GET /metrics", "", `shoal_messages_dropped_total{reason="`+reason+`"} 0`)
			}
		}
		require.Empty(t, b.Metrics().Dropped)
	})
}

func TestSingleBrokerReportsItsFreeDiskSpace(t *testing.T) {
	store := disk.Open(filepath.Join(t.TempDir(), "mqtt.db"))
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(store))
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
	metrics := newFace(t, admin.Config{Broker: b}).ok("GET /metrics", "")
	require.Regexp(t, `(?m)^shoal_disk_free_bytes [1-9]`, metrics)
	require.Regexp(t, `(?m)^shoal_disk_size_bytes [1-9]`, metrics)
}

func TestMetricsOfSubscriptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hangs := make(chan struct{})
		failed := false
		b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(), shoal.WithSubscription("new", []string{"t"}, func(context.Context, shoal.Message) error {
			if !failed {
				failed = true
				return errors.New("no database")
			}
			close(hangs)
			<-t.Context().Done()
			return nil
		}))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
		old, err := b.Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{Name: "old", QoS: 1})
		require.NoError(t, err)
		require.NoError(t, old.Close())
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "t", QoS: 1}))
		<-hangs
		f := newFace(t, admin.Config{Broker: b})
		f.ok("GET /metrics", "", `shoal_subscription_queued{subscription="old"} 1`)
		f.ok("GET /metrics", "", `shoal_subscription_oldest_age_seconds{subscription="old"}`)
		f.ok("GET /metrics", "", `shoal_subscription_handler_failures_total{subscription="new"} 1`)
		f.ok("GET /metrics", "", `shoal_subscription_handler_running_seconds{subscription="new"}`)
	})
}
