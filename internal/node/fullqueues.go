package node

import (
	"bytes"
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
)

// A full queue can refuse messages; see engine/limits_refusal.go. Its node tells the others at
// once, and repeats that while the queue is full. The report of a failed node stays valid until the
// successor has restored the queue, and reports it in turn.

const (
	// fullRequest has a number that grows with each report of the sender, and then its full queues.
	fullRequest  = "full-queues/grants"
	fullInterval = 500 * time.Millisecond
	fullValid    = 5 * time.Second
	// fullPause is the least time between two reports.
	fullPause = 5 * time.Millisecond
)

// fullQueues has the last report of each other node.
type fullQueues struct {
	mu      sync.Mutex
	reports map[string]fullReport
}

type fullReport struct {
	number  uint64
	encoded []byte
	queues  []backpressure.FullQueue
	until   time.Time
}

// watchFullQueues reports the full queues of this node, and ends the reports of the others that
// are not repeated. It sleeps while no queue is full.
func (n *clusterNode) watchFullQueues() {
	var asking sync.WaitGroup
	defer asking.Wait()
	var number uint64
	var fullAt time.Time
	for n.Sleep(fullPause) {
		list := n.b.FullQueues()
		now := time.Now()
		if len(list) > 0 {
			fullAt = now
		}
		reports := now.Sub(fullAt) < fullValid // that there is room again is repeated too
		if reports {
			number = max(number+1, uint64(now.UnixNano()))
			request := backpressure.AppendReport(codec.AppendUint(nil, number), list)
			n.report(&asking, fullRequest, request)
		}
		var due <-chan time.Time
		if n.expireFullReports(now) || reports {
			due = time.After(fullInterval)
		}
		select {
		case <-n.b.FullQueuesChanged():
		case <-due:
		case <-n.Context().Done():
		}
	}
}

// expireFullReports forgets the reports that are no longer valid, and reports whether any remains.
func (n *clusterNode) expireFullReports(now time.Time) bool {
	f := &n.fullQueues
	f.mu.Lock()
	defer f.mu.Unlock()
	for node, report := range f.reports {
		if now.After(report.until) {
			delete(f.reports, node)
			n.applyFullReports()
		}
	}
	return len(f.reports) > 0
}

func (n *clusterNode) hearFullQueues(_ context.Context, from string, request []byte,
) ([]byte, error) {
	r := codec.NewReader(request)
	report := fullReport{number: r.Uint(), until: time.Now().Add(fullValid)}
	report.encoded = bytes.Clone(r.Rest())
	if r.Err() != nil {
		return nil, r.Err()
	}
	var err error
	report.queues, err = backpressure.ReadReport(report.encoded)
	if err != nil {
		return nil, err
	}
	f := &n.fullQueues
	f.mu.Lock()
	defer f.mu.Unlock()
	last, known := f.reports[from]
	if report.number < last.number { // a later report has overtaken this one
		return nil, nil
	}
	if f.reports == nil {
		f.reports = make(map[string]fullReport)
	}
	f.reports[from] = report
	if !known || !bytes.Equal(report.encoded, last.encoded) {
		n.applyFullReports()
		// watchFullQueues ends the report in time, and reports on its groups too.
		syncx.Notify(n.b.FullQueuesChanged())
	}
	return nil, nil
}

// applyFullReports tells the engine the full queues. The caller holds fullQueues.mu.
func (n *clusterNode) applyFullReports() {
	all := make(map[string][]backpressure.FullQueue)
	for node, report := range n.fullQueues.reports {
		all[node] = report.queues
	}
	n.b.SetFullElsewhere(backpressure.NewReports(all))
}
