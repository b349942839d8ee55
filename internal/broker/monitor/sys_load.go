package monitor

import (
	"math"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
)

// loadAverages has the moving averages of the $SYS tree: values per minute, averaged over 1, 5 and
// 15 minutes with exponential decay, like the load averages of Unix. The goroutine of the tree
// updates them; any goroutine may read them.
type loadAverages struct {
	mu    sync.Mutex
	loads [len(loadNames)]loadAverage
}

type loadAverage struct {
	total    uint64     // value of the counter at the last update
	averages [3]float64 // per minute
}

// loadNames are the names that mosquitto uses. loadCounts returns the counters in the same
// order.
var loadNames = [...]string{
	"messages/received", "messages/sent", "publish/received", "publish/sent", "publish/dropped",
	"bytes/received", "bytes/sent",
	"sockets", "connections",
}

// loadSpans are the periods of the averages.
var loadSpans = [...]struct {
	name    string
	minutes float64
}{{"1min", 1}, {"5min", 5}, {"15min", 15}}

func loadCounts(m *metrics.Snapshot) [len(loadNames)]uint64 {
	dropped := m.TotalDropped()
	return [...]uint64{
		m.PacketsReceived, m.PacketsSent, m.MessagesReceived, m.PublishesSent, dropped,
		m.BytesReceived, m.BytesSent,
		m.ConnectionsAccepted, m.ClientsAccepted,
	}
}

// update adds the values of the counters, interval after the previous call.
func (l *loadAverages) update(m metrics.Snapshot, interval time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, total := range loadCounts(&m) {
		load := &l.loads[i]
		now := float64(total-load.total) / interval.Minutes()
		load.total = total
		for j, span := range loadSpans {
			fade := math.Exp(-interval.Minutes() / span.minutes)
			load.averages[j] = now + fade*(load.averages[j]-now)
		}
	}
}

// each calls fn for every average.
func (l *loadAverages) each(fn func(name string, perMinute float64)) {
	l.mu.Lock()
	loads := l.loads
	l.mu.Unlock()
	for i, load := range loads {
		for j, span := range loadSpans {
			fn(loadNames[i]+"/"+span.name, load.averages[j])
		}
	}
}
