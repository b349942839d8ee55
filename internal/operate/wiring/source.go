package wiring

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
)

// source implements inventory.Source, which has the documentation. Its errors are public ones.
type source struct {
	*inspect.Inspector
	p *Application
}

func (s source) Settings(ctx context.Context, node string) ([]inventory.Setting, error) {
	list, err := s.Inspector.Settings(ctx, node)
	return list, s.p.cfg.PublicError(err)
}

func (s source) HistoriesPage(ctx context.Context, prefix, cursor string, limit int,
) (inventory.HistoriesPage, error) {
	page, err := s.Inspector.HistoriesPage(ctx, prefix, cursor, limit)
	return page, s.p.cfg.PublicError(err)
}

func (s source) Histories(ctx context.Context, prefix string) ([]inventory.History, error) {
	list, err := s.Inspector.Histories(ctx, prefix)
	return list, s.p.cfg.PublicError(err)
}

func (s source) DeleteOwnSession(ctx context.Context, clientID string) error {
	return s.p.cfg.PublicError(s.Inspector.DeleteOwnSession(ctx, clientID))
}

func (s source) InvalidateHere() { s.p.b.Access().Epoch().Advance() }

func (s source) AuthorizeDelayed(ctx context.Context, l access.StoredLogin, clientID, topic string,
	qos packets.QoS, retain bool,
) error {
	b := s.p.b
	return s.p.cfg.PublicError(b.Access().AuthorizeDelayed(b.WithPublic(ctx), l, access.Request{
		ClientID: clientID, Action: access.ActionPublish, Topic: topic, QoS: qos, Retain: retain,
	}))
}

func (s source) OnRevoke(fn func(context.Context, access.User) error) {
	s.p.b.Access().Revocations().Observe(fn)
}

func (s source) Kill() {
	s.p.b.Guard().Kill()
	s.p.Services.Kill()
}

func (s source) IsLive(id string) bool { return s.p.b.Sessions().IsAwake(id) }

func (s source) LimitStatus() metrics.LimitStatus { return s.p.b.LimitStatus() }

func (s source) NamedQueues() []metrics.NamedQueue { return s.p.Consumers.Queues() }

func (s source) Handlers() []metrics.Handler { return s.p.Consumers.Handlers() }

func (s source) LeftLetters() []inventory.Bridge { return s.p.leftLetters() }

func (s source) HasUsers() bool { return s.p.cfg.HasUsers() }

func (s source) Hooks() []any { return s.p.cfg.Hooks }

func (s source) AwaitCurrent(ctx context.Context) error {
	return s.p.cfg.PublicError(s.p.b.AwaitCurrent(ctx))
}

func (s source) ExpectConsumer(name string) inventory.Hold { return s.p.Hold(name, "") }

func (s source) AcceptsMessages() bool { return s.p.b.Serving() && !s.p.b.Memory().Over() }

func (s source) CountExpired(n uint64) { s.p.b.Counters().AddDropped(metrics.DropExpired, n) }

func (s source) SetRefusing(names, dropping []string) { s.p.b.SetRefusing(names, dropping) }

func (s source) CheckFilters(filters ...string) error {
	return inventory.CheckOwnFilters(filters, s.p.cfg.HasStreams)
}

func (s source) HasBridge(name string) bool { return s.p.Bridges.Has(name) }

func (s source) ChangeFilters(ctx context.Context, bridge string, add, remove []string) error {
	return s.p.cfg.PublicError(s.p.Bridges.ChangeFilters(ctx, bridge, add, remove))
}

func (s source) CheckProtection() []string { return s.p.protectionWarnings() }

func (s source) Tenancy() *limits.Tenants { return s.p.b.Tenants() }
