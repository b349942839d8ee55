package limits

import (
	"context"
	"errors"
)

const managerRequest = "tenant-manager"

// TenantTraffic counts the PUBLISH packets and all bytes of connections. See tenants.Traffic.
type TenantTraffic struct {
	MessagesReceived uint64
	MessagesSent     uint64
	BytesReceived    uint64
	BytesSent        uint64
}

// Plus returns the sum of two counts.
func (t TenantTraffic) Plus(other TenantTraffic) TenantTraffic {
	return TenantTraffic{
		t.MessagesReceived + other.MessagesReceived, t.MessagesSent + other.MessagesSent,
		t.BytesReceived + other.BytesReceived, t.BytesSent + other.BytesSent,
	}
}

// Minus returns what was counted since an earlier count.
func (t TenantTraffic) Minus(earlier TenantTraffic) TenantTraffic {
	return TenantTraffic{
		t.MessagesReceived - earlier.MessagesReceived, t.MessagesSent - earlier.MessagesSent,
		t.BytesReceived - earlier.BytesReceived, t.BytesSent - earlier.BytesSent,
	}
}

// meter adds the new traffic of the connection to that of its tenant, if a TenantManager will take
// it. The caller holds Tenants.mu.
func (p *TenantAdmission) meter() {
	if p.l.manager == nil {
		return
	}
	now := p.conn.Traffic()
	p.t.traffic = p.t.traffic.Plus(now.Minus(p.metered))
	p.metered = now
}

// TakeTraffic returns the traffic of a tenant on this node since the last call. Connections count
// their packets anyway, so a message costs nothing for it.
func (l *Tenants) TakeTraffic(name string) TenantTraffic {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.tenants[name]
	if t == nil {
		return TenantTraffic{}
	}
	for _, places := range t.clients {
		for _, p := range places {
			p.meter()
		}
	}
	taken := t.traffic
	t.traffic = TenantTraffic{}
	return taken
}

// SetManager tells the Tenants who manages the tenants on this node.
func (l *Tenants) SetManager(m TenantManager) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.manager = m
}

func (l *Tenants) currentManager() TenantManager {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.manager
}

// HasManager reports whether SetManager was called.
func (l *Tenants) HasManager() bool { return l.currentManager() != nil }

// Store is TenantManager.Store, if there is a TenantManager.
func (l *Tenants) Store(ctx context.Context) {
	if m := l.currentManager(); m != nil {
		m.Store(ctx)
	}
}

// Warnings is TenantManager.Warnings, if there is a TenantManager.
func (l *Tenants) Warnings() []string {
	if m := l.currentManager(); m != nil {
		return m.Warnings()
	}
	return nil
}

// AskManagers returns the answers of the Managers of all nodes. That of this node is the first.
func (l *Tenants) AskManagers(ctx context.Context, request []byte) []TenantAnswer {
	own := TenantAnswer{}
	own.Data, own.Err = l.serveManager(ctx, "", request)
	if l.cluster == nil {
		return []TenantAnswer{own}
	}
	own.Node = l.cluster.Name()
	return append([]TenantAnswer{own}, l.askAll(ctx, l.otherNodes(), managerRequest, request)...)
}

var errNoManager = errors.New("no tenants.Manager runs on this node")

func (l *Tenants) serveManager(ctx context.Context, _ string, request []byte) ([]byte, error) {
	m := l.currentManager()
	if m == nil {
		return nil, errNoManager
	}
	return m.Answer(ctx, request)
}
