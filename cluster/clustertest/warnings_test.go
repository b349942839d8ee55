package clustertest_test

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
)

// dropLog collects the lines about dropped messages.
type dropLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *dropLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if strings.Contains(string(line), "dropped") {
		l.lines = append(l.lines, string(line))
	}
	return len(line), nil
}

func (l *dropLog) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lines
}

// The owner node of the session warns, once for the publishers of all nodes.
func TestOverflowOfAQueueIsLoggedByItsNode(t *testing.T) {
	var logs [3]dropLog
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		absent := mqtt.Connect(t, c, 1, "absent", mqtt.Expiry(3600))
		absent.Subscribe(1, "t")
		absent.Disconnect()
		for node := range 3 {
			pub := mqtt.Connect(t, c, node, "pub", mqtt.Clean)
			for range 5 {
				pub.Publish(1, "t", "m")
			}
		}
		time.Sleep(time.Minute + time.Second)
		require.Empty(t, logs[0].all())
		require.Empty(t, logs[2].all())
		lines := logs[1].all()
		require.Len(t, lines, 2)
		require.Regexp(t, `WARN.* client_id=absent reason=queue_full topic=t limit="3 messages.* `+
			`setting="Limits.QueuedMessages`, lines[0])
		require.Contains(t, lines[1], "client_id=absent reason=queue_full count=11")
	}, clustertest.WithBroker(func(i int) []shoal.Option {
		return []shoal.Option{
			shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{QueuedMessages: 3}),
			shoal.WithLogger(slog.New(slog.NewTextHandler(&logs[i], nil))),
		}
	}))
}
