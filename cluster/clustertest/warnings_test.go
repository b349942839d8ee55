package clustertest_test

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
)

// matchingLog collects the lines that contain a word.
type matchingLog struct {
	word  string
	mu    sync.Mutex
	lines []string
}

func (l *matchingLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if strings.Contains(string(line), l.word) {
		l.lines = append(l.lines, string(line))
	}
	return len(line), nil
}

func (l *matchingLog) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lines
}

// The owner node of the session warns, once for the publishers of all nodes.
func TestOverflowOfAQueueIsLoggedByItsNode(t *testing.T) {
	logs := [3]matchingLog{{word: "dropped"}, {word: "dropped"}, {word: "dropped"}}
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

// At their start, all nodes claim the session of a bridge, and all but one lose. That is no fault.
func TestNodesThatLoseTheSessionOfABridgeDoNotWarn(t *testing.T) {
	log := &matchingLog{word: "refused"}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		var added sync.WaitGroup
		for i := range 3 {
			added.Go(func() { assert.NoError(t, c.Node(i).Broker().AddBridge(&ferry{far: new(far)})) })
		}
		added.Wait()
		time.Sleep(5 * time.Second)
		at(t, c)
		require.Empty(t, log.all())
	}, clustertest.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
}
