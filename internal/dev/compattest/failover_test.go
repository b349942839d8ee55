//go:build integration

package compattest_test

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// failoverSets are from the middle of a failover. The sessions of offline devices have new owners,
// but their subscriptions are still known only as the routes of the failed node.
var failoverSets = []dataSet{
	{name: "failover-log", nodes: 3, crashed: true},
	{name: "failover-snapshot", nodes: 3, snapshot: true, crashed: true},
}

// absentDevices is so many that a failover restores their sessions in the background.
const absentDevices = 300

func deviceName(i int) string { return fmt.Sprint("device-", i) }

// TestStoredFailover finds each device's session, with its message and its subscriptions.
func TestStoredFailover(t *testing.T) {
	t.Parallel()
	for _, commit := range longtest.Some(t, 1, compattest.Releases()[5:]) {
		for _, set := range failoverSets {
			set.run(t, commit+"/"+set.name, func(t *testing.T) {
				dir := t.TempDir()
				extract(t, filepath.Join("testdata", commit, set.name+".tar.zst"), dir)
				checkDevices(t, set.start(t, dir).brokers)
			})
		}
	}
}

func checkDevices(t *testing.T, b brokers) {
	t.Helper()
	backend := b.visitor(t, 2, "backend")
	require.Equal(t, packets.Success, backend.Publish(1, "fleet/all", "after"))
	for i := range absentDevices {
		own := "fleet/" + deviceName(i)
		require.Equal(t, packets.Success, backend.Publish(1, own, "own"))
		device := b.connect(t, i, deviceName(i), true, nil)
		expect(t, device, 1, "fleet/all", "before")
		expect(t, device, 1, "fleet/all", "after")
		expect(t, device, 1, own, "own")
	}
}

// TestRecordFailover writes the failoverSets. record.sh runs it in the source tree of a release.
func TestRecordFailover(t *testing.T) {
	if *record == "" {
		t.Skip("record.sh runs it")
	}
	for _, set := range failoverSets {
		t.Run(set.name, func(t *testing.T) {
			stop := &breakpoint{
				Handler: slog.DiscardHandler, message: "sessions adopted",
				reached: make(chan struct{}, set.nodes), resume: t.Context().Done(),
			}
			set.options = []shoal.Option{shoal.WithLogger(slog.New(stop))}
			dir := t.TempDir()
			r := set.start(t, dir)
			for i := range absentDevices {
				device := r.brokers.connect(t, 2, deviceName(i), false, nil)
				device.Subscribe(1, "fleet/all", "fleet/"+deviceName(i))
				device.Disconnect()
			}
			for i := range 20 { // each successor restores members of groups first, and logs that
				member := r.brokers.connect(t, 2, fmt.Sprint("connected-", i), false, nil)
				member.Subscribe(1, "$share/members/none")
			}
			backend := r.brokers.visitor(t, 0, "backend")
			require.Equal(t, packets.Success, backend.Publish(1, "fleet/all", "before"))
			r.cluster.Kill(2)
			successors := r.brokers[:2]
			for range successors {
				<-stop.reached
			}
			if set.snapshot {
				forceSnapshots(t, successors, dir)
			}
			set.nodes = len(successors)
			set.end(t, r, dir)
			archive(t, dir, filepath.Join(*record, set.name+".tar.zst"))
		})
	}
}

// breakpoint is a log handler that stops each goroutine which logs a certain message.
type breakpoint struct {
	slog.Handler
	message string
	reached chan struct{}
	resume  <-chan struct{}
}

func (b *breakpoint) Enabled(context.Context, slog.Level) bool { return true }

func (b *breakpoint) WithAttrs([]slog.Attr) slog.Handler { return b }

func (b *breakpoint) Handle(_ context.Context, r slog.Record) error {
	if r.Message == b.message {
		b.reached <- struct{}{}
		<-b.resume
	}
	return nil
}
