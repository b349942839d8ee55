package limits

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
)

const (
	reportRequest  = "tenant-queues"
	reportInterval = 250 * time.Millisecond
	// reportTimeout limits the wait for a node. After that it gets all reports again.
	reportTimeout = 2 * time.Second
	// queueSteps makes a node report at once when a tenant's queues have grown by that part of
	// their limit.
	queueSteps = 16
)

// report is what a node has of a tenant. queues is zero unless it has a limit for them.
type report struct {
	counts counts
	queues QuotaQueues
}

// consumed is what the clients of a tenant have published on a node, if it has a rate.
type consumed struct{ messages, bytes uint64 }

// peer is another node, to which this one reports. Limiter.mu guards it.
type peer struct {
	changed map[string]consumed // the tenants of the next message
	all     bool                // the next message has all tenants, and replaces the earlier ones
	sending bool
}

// setPeers makes the given nodes those that get and send reports. The caller holds l.mu.
func (l *Tenants) setPeers(nodes []string, now time.Time) {
	for _, node := range nodes {
		if l.peers[node] == nil {
			l.peers[node] = &peer{all: true}
		}
	}
	for node := range l.peers {
		if !slices.Contains(nodes, node) {
			delete(l.peers, node)
		}
	}
	for node := range l.boots {
		if !slices.Contains(nodes, node) {
			delete(l.boots, node)
			l.forgetReports(node, true, now)
		}
	}
}

// ForgetQueuesOf stops counting the queues that a failed node has reported. A node calls it before
// any successor restores their sessions, because the queues would otherwise count twice.
func (l *Tenants) ForgetQueuesOf(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range l.tenants {
		if r, has := t.others[node]; has {
			t.others[node] = report{counts: r.counts}
			l.shareQueues(t)
		}
	}
}

// forgetReports forgets what a node has reported. If it has failed, its places are held for its
// clients. The caller holds l.mu.
func (l *Tenants) forgetReports(node string, failed bool, now time.Time) {
	for _, t := range l.tenants {
		if _, has := t.others[node]; !has {
			continue
		}
		if failed {
			t.hold(now)
		}
		delete(t.others, node)
		l.shareQueues(t)
	}
}

// noteChanges puts t into the next message to each peer if it has changed. The caller holds l.mu.
func (l *Tenants) noteChanges(t *tenant) {
	if l.cluster == nil {
		return
	}
	now := report{counts: t.local()}
	if t.policy.QueuedBytes > 0 {
		now.queues = t.account.Queues()
	}
	messages, bytes := t.rate.takeConsumed()
	if now == t.reported && messages == 0 {
		return
	}
	t.reported = now
	l.shareQueues(t)
	for _, p := range l.peers {
		if p.changed == nil {
			p.changed = make(map[string]consumed)
		}
		sum := p.changed[t.name]
		p.changed[t.name] = consumed{sum.messages + messages, sum.bytes + bytes}
	}
}

// reportNow is noteChanges before the next tick.
func (l *Tenants) reportNow(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t := l.tenants[name]; t != nil {
		l.noteChanges(t)
		l.shareQueues(t)
	}
}

// shareQueues tells the account of t its limit, and what the other nodes have. The caller holds
// l.mu.
func (l *Tenants) shareQueues(t *tenant) {
	limit := t.policy.QueuedBytes
	if limit == 0 {
		t.account.shareQueues(nil)
		return
	}
	share := &queueShare{Limit: limit, ReportAt: unlimited, Report: l.growing}
	for _, r := range t.others {
		share.Elsewhere = share.Elsewhere.Plus(r.queues)
	}
	if l.cluster != nil {
		share.Reported = t.reported.queues
		share.ReportAt = t.reported.queues.Bytes + limit/queueSteps
	}
	t.account.shareQueues(share)
}

// sendReports starts a goroutine for each peer that has something to get, unless one still runs.
func (l *Tenants) sendReports(ctx context.Context, sending *sync.WaitGroup) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for node, p := range l.peers {
		if p.sending || !p.all && len(p.changed) == 0 {
			continue
		}
		p.sending = true
		sending.Go(func() {
			for l.send(ctx, node, p) {
			}
		})
	}
}

// send sends the next message to a peer. It returns true if another one is due at once.
func (l *Tenants) send(ctx context.Context, node string, p *peer) bool {
	l.mu.Lock()
	message := l.takeMessage(p)
	l.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	_, err := l.cluster.Ask(ctx, node, reportRequest, message)
	l.mu.Lock()
	defer l.mu.Unlock()
	p.all = p.all || err != nil
	p.sending = err == nil && len(p.changed) > 0
	return p.sending
}

// takeMessage returns the next message to a peer: the boot of this node, whether it has all
// tenants, and for each its name, its report and what it has consumed. The caller holds l.mu.
func (l *Tenants) takeMessage(p *peer) []byte {
	b := codec.AppendBool(codec.AppendFixed64(nil, l.boot), p.all)
	if p.all {
		for name, t := range l.tenants {
			b = appendReport(b, name, t.reported, p.changed[name])
		}
	} else {
		for name, used := range p.changed {
			var r report
			if t := l.tenants[name]; t != nil {
				r = t.reported
			}
			b = appendReport(b, name, r, used)
		}
	}
	p.changed = nil
	p.all = false
	return b
}

func appendReport(b []byte, name string, r report, used consumed) []byte {
	b = appendCounts(codec.AppendString(b, name), r.counts)
	b = codec.AppendUint(b, uint64(max(0, r.queues.Bytes)))
	b = codec.AppendUint(b, uint64(max(0, r.queues.Waiting)))
	b = codec.AppendUint(b, uint64(max(0, r.queues.Longest)))
	b = codec.AppendBool(b, r.queues.Full)
	return codec.AppendUint(codec.AppendUint(b, used.messages), used.bytes)
}

func readQueues(r *codec.Reader) (q QuotaQueues) {
	q.Bytes = int64(r.Uint())
	q.Waiting = int64(r.Uint())
	q.Longest = int64(r.Uint())
	q.Full = r.Bool()
	return q
}

func appendCounts(b []byte, c counts) []byte {
	for _, n := range c {
		b = codec.AppendUint(b, uint64(max(0, n)))
	}
	return b
}

func readCounts(r *codec.Reader) (c counts) {
	for k := range c {
		c[k] = int64(r.Uint())
	}
	return c
}

var errNeedsAll = errors.New("shoal: this node lacks the earlier reports of tenants")

// serveReport takes the message of another node.
func (l *Tenants) serveReport(_ context.Context, from string, message []byte) ([]byte, error) {
	r := codec.NewReader(message)
	boot, all := r.Fixed64(), r.Bool()
	if r.Err() != nil || !l.cluster.IsMember(from) {
		return nil, errNeedsAll
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	before, known := l.boots[from]
	switch {
	case all:
		l.forgetReports(from, before != boot, now)
		l.boots[from] = boot
		if p := l.peers[from]; p != nil && before != boot {
			p.all = true // it has restarted, and knows nothing
		}
	case !known || before != boot:
		return nil, errNeedsAll
	}
	for r.More() {
		name := r.String()
		has := report{counts: readCounts(r), queues: readQueues(r)}
		used := consumed{r.Uint(), r.Uint()}
		if r.Err() == nil {
			l.hear(l.open(name, now), from, has, used, now)
		}
	}
	return nil, r.Err()
}

// hear takes the report of a node about t. The caller holds l.mu.
func (l *Tenants) hear(t *tenant, from string, has report, used consumed, now time.Time) {
	switch {
	case has == report{}:
		delete(t.others, from)
	case t.others == nil:
		t.others = map[string]report{from: has}
	default:
		t.others[from] = has
	}
	t.observe(t.allowed(), now)
	t.rate.Charge(used.messages, used.bytes, now)
	l.shareQueues(t)
}
