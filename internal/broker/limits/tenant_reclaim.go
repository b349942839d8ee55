package limits

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// At a tenant's limit of queued bytes, a short queue takes its space from the longest ones; see
// limits/quota_queues.go. The reports say which node has the longest, and that node is asked for
// the space.

// reclaimRequest has the tenant and the arguments of TenantEngine.Reclaim.
const reclaimRequest = "tenant-reclaim"

// Account returns the account of the client's tenant.
func (p *TenantAdmission) Account() *Account { return p.t.account }

// ReclaimElsewhere is TenantEngine.Reclaim on the node with the longest queue of a tenant. It
// returns 0 if that is this node, or if the other one fails.
func (l *Tenants) ReclaimElsewhere(ctx context.Context, tenant string, bytes, floor int64) int64 {
	node := l.nodeWithMost(tenant, func(q QuotaQueues) int64 { return q.Longest })
	return l.reclaimOn(ctx, node, tenant, bytes, floor)
}

// ReclaimOnFullest is ReclaimElsewhere on the node where the tenant's clients have the most bytes.
func (l *Tenants) ReclaimOnFullest(ctx context.Context, tenant string, bytes int64) int64 {
	node := l.nodeWithMost(tenant, func(q QuotaQueues) int64 { return q.Bytes - q.Waiting })
	return l.reclaimOn(ctx, node, tenant, bytes, 0)
}

func (l *Tenants) reclaimOn(ctx context.Context, node, tenant string, bytes, floor int64) int64 {
	if node == "" {
		return 0
	}
	answer, err := l.cluster.Ask(ctx, node, reclaimRequest, appendReclaim(tenant, bytes, floor))
	if err != nil {
		return 0
	}
	return int64(codec.NewReader(answer).Uint())
}

func appendReclaim(tenant string, bytes, floor int64) []byte {
	b := codec.AppendString(nil, tenant)
	return codec.AppendUint(codec.AppendUint(b, uint64(bytes)), uint64(floor))
}

// nodeWithMost returns the node where the queues of a tenant measure most, or "" for this node.
func (l *Tenants) nodeWithMost(tenant string, measure func(QuotaQueues) int64) (node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.tenants[tenant]
	if t == nil {
		return ""
	}
	most := measure(t.account.Queues())
	for name, r := range t.others {
		if measure(r.queues) > most {
			node = name
			most = measure(r.queues)
		}
	}
	return node
}

func (l *Tenants) serveReclaim(ctx context.Context, _ string, request []byte) ([]byte, error) {
	r := codec.NewReader(request)
	name, bytes, floor := r.String(), int64(r.Uint()), int64(r.Uint())
	if r.Err() != nil {
		return nil, r.Err()
	}
	l.mu.Lock()
	t := l.open(name, time.Now())
	l.mu.Unlock()
	dropped := l.engine.Reclaim(ctx, t.account, bytes, floor)
	l.mu.Lock()
	t.reported.queues = QuotaQueues{Bytes: -1} // the sender may have an outdated report
	l.noteChanges(t)
	l.mu.Unlock()
	select {
	case l.growing <- name: // sends the report before the next tick
	default:
	}
	return codec.AppendUint(nil, uint64(dropped)), nil
}
