package behaviour_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

type logLines struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logLines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logLines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// stalling is a Storage whose commits wait while stalls is set.
type stalling struct {
	shoal.Storage
	stalls atomic.Bool
}

func (s *stalling) Commit(ctx context.Context, ops []shoal.Op) error {
	for s.stalls.Load() {
		time.Sleep(time.Second)
	}
	return s.Storage.Commit(ctx, ops)
}

func TestPublishThatWaitsLongIsLogged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log logLines
		store := &stalling{Storage: memory.New()}
		w := &operated{t: t, options: []shoal.Option{
			shoal.WithAnonymous(), shoal.WithStorage(store),
			shoal.WithDurability(shoal.Durabilities{Broker: shoal.DurabilityFsync}),
			shoal.WithLogger(slog.New(slog.NewTextHandler(&log, nil))),
		}}
		w.start()
		defer func() { require.NoError(t, w.single.Shutdown(t.Context())) }()
		w.absent(0, "sub", "t")
		pub := w.connect(0, "pub")
		require.Equal(t, packets.Success, pub.Publish(1, "t", "fast"))
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		require.NotContains(t, log.String(), "no answer for")
		store.stalls.Store(true)
		defer store.stalls.Store(false)
		pub.PublishAsync(&packets.Publish{TopicName: "t", QoS: 1})
		time.Sleep(13 * time.Second)
		require.Regexp(t, `WARN.*no answer for over 10 s.* client_id=pub .*waits_for="the store`, log.String())
	})
}
