package tenancy

import (
	"context"
	"errors"
)

const managerRequest = "tenant-manager"

// Traffic counts the PUBLISH packets and all bytes of connections. See tenants.Traffic.
type Traffic struct {
	MessagesReceived uint64
	MessagesSent     uint64
	BytesReceived    uint64
	BytesSent        uint64
}

// Plus returns the sum of two counts.
func (t Traffic) Plus(other Traffic) Traffic {
	return Traffic{
		t.MessagesReceived + other.MessagesReceived, t.MessagesSent + other.MessagesSent,
		t.BytesReceived + other.BytesReceived, t.BytesSent + other.BytesSent,
	}
}

// Minus returns what was counted since an earlier count.
func (t Traffic) Minus(earlier Traffic) Traffic {
	return Traffic{
		t.MessagesReceived - earlier.MessagesReceived, t.MessagesSent - earlier.MessagesSent,
		t.BytesReceived - earlier.BytesReceived, t.BytesSent - earlier.BytesSent,
	}
}

// meter adds the new traffic of the connection to that of its tenant, if a Manager will take it.
// The caller holds Limiter.mu.
func (p *Admission) meter() {
	if p.l.manager == nil {
		return
	}
	now := p.conn.Traffic()
	p.t.traffic = p.t.traffic.Plus(now.Minus(p.metered))
	p.metered = now
}

// TakeTraffic returns the traffic of a tenant on this node since the last call. Connections count
// their packets anyway, so a message costs nothing for it.
func (l *Limiter) TakeTraffic(name string) Traffic {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.tenants[name]
	if t == nil {
		return Traffic{}
	}
	for _, places := range t.clients {
		for _, p := range places {
			p.meter()
		}
	}
	taken := t.traffic
	t.traffic = Traffic{}
	return taken
}

// SetManager tells the Limiter who manages the tenants on this node.
func (l *Limiter) SetManager(m Manager) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.manager = m
}

func (l *Limiter) currentManager() Manager {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.manager
}

// HasManager reports whether SetManager was called.
func (l *Limiter) HasManager() bool { return l.currentManager() != nil }

// Store is Manager.Store, if there is a Manager.
func (l *Limiter) Store(ctx context.Context) {
	if m := l.currentManager(); m != nil {
		m.Store(ctx)
	}
}

// Warnings is Manager.Warnings, if there is a Manager.
func (l *Limiter) Warnings() []string {
	if m := l.currentManager(); m != nil {
		return m.Warnings()
	}
	return nil
}

// AskManagers returns the answers of the Managers of all nodes. That of this node is the first.
func (l *Limiter) AskManagers(ctx context.Context, request []byte) []Answer {
	own := Answer{}
	own.Data, own.Err = l.serveManager(ctx, "", request)
	if l.cluster == nil {
		return []Answer{own}
	}
	own.Node = l.cluster.Name()
	return append([]Answer{own}, l.askAll(ctx, l.otherNodes(), managerRequest, request)...)
}

var errNoManager = errors.New("no tenants.Manager runs on this node")

func (l *Limiter) serveManager(ctx context.Context, _ string, request []byte) ([]byte, error) {
	m := l.currentManager()
	if m == nil {
		return nil, errNoManager
	}
	return m.Answer(ctx, request)
}
