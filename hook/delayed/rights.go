package delayed

import (
	"context"
	"fmt"
	"slices"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// loginOf returns what is stored of the publisher of a message. p is nil for the
// application.
func loginOf(p *shoal.Principal) *access.StoredLogin {
	if p == nil {
		return nil
	}
	l := &access.StoredLogin{Name: p.Name, ClientID: p.ClientID, MountPoint: p.MountPoint}
	l.IsWhole = p.Data == nil && len(p.Attributes)+len(p.Groups) == 0 && p.Expires.IsZero() &&
		p.Limits == nil
	if p.Realm != nil {
		l.Realm = p.Realm.Name
	}
	return l
}

// authorize returns an error unless the publisher of a message still has the right to it.
func authorize(ctx context.Context, b *shoal.Broker, m *Message) error {
	if m.login == nil {
		return nil
	}
	wasRestoring := isRestoring(ctx, b)
	err := inventory.Of(b).AuthorizeDelayed(ctx, *m.login, m.Message.Publisher, m.Message.TopicName,
		m.Message.QoS, m.Message.Retain)
	if err != nil && wasRestoring {
		return fmt.Errorf("%w: a restore has started, which may bring its user", shoal.ErrTryAgain)
	}
	return err
}

func isRestoring(ctx context.Context, b *shoal.Broker) bool {
	n, err := b.Table(inventory.RestoreTable).Len(ctx)
	return n > 0 || err != nil
}

// revoke cancels the messages of a user, including those that this node is still writing.
func (p *Publisher) revoke(ctx context.Context, u access.User) error {
	if err := p.state.Await(ctx); err != nil {
		return err
	}
	if err := p.writer.flush(ctx); err != nil {
		return err
	}
	return p.cancelWhere(ctx, func(s *slot) bool { return u.Is(s.tenant, s.user) })
}

// cancelWhere deletes the messages that choose selects.
func (p *Publisher) cancelWhere(ctx context.Context, choose func(*slot) bool) error {
	for page := range slices.Chunk(scheduleOf(p).deletionsOf(choose), putLen) {
		if _, err := p.table.Put(ctx, page...); err != nil {
			return err
		}
	}
	return nil
}
