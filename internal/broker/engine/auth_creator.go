package engine

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/packets"
)

// A session belongs to the principal that created it, for as long as that principal exists. When a
// client asks for the ClientID of a deleted one, the broker ends the session, and the client gets
// a new one. The session of a guest yields to a login in the same way, because a guest can choose
// any ClientID, and would otherwise lock its real owner out.

// attachOrReplace is attach, but first ends the session of a deleted user or a guest.
func (b *Broker) attachOrReplace(ctx context.Context, c *Conn, p *packets.Connect,
	settings *ConnectSettings, assigned bool,
) error {
	own := c.creator()
	err := b.attach(ctx, c, p, settings, assigned, own)
	if !errors.Is(err, ErrOtherPrincipal) || errors.Is(err, errWillInDoubt) {
		return err
	}
	creator := b.creatorOf(p.ClientID)
	switch inherited := c.principal.RealmOrNone().Inherits && creator.Known &&
		creator.Name == c.principal.Name && access.StoredPrincipal(creator.Name).Realm == nil; {
	case creator.Admits(own): // the session has ended meanwhile
	case inherited && !p.CleanStart:
		own.Name = creator.Name
	case inherited:
		if err := b.endSessionOf(ctx, p.ClientID, creator); err != nil {
			return err
		}
	case !creator.Known:
		return &creatorRemains{"each certificate has its own sessions, and so have the clients " +
			"without one; use another ClientID, or delete the session"}
	case creator.Guest && c.principal.IsLogin():
		if err := b.endSessionOf(ctx, p.ClientID, creator); err != nil {
			return err
		}
		b.log.Info("the session of a guest was ended, because a user has its ClientID",
			"client_id", p.ClientID, "user", c.principal.Name)
	default:
		owner := access.StoredPrincipal(creator.Name)
		remedy, err := b.access.WhyOwnerRemains(ctx, owner, c.principal.RealmOrNone())
		if err != nil {
			return err
		}
		if remedy != "" {
			return &creatorRemains{remedy}
		}
		if err := b.endSessionOf(ctx, p.ClientID, creator); err != nil {
			return err
		}
		b.log.Info("the session of a deleted user was ended, because another user has its ClientID",
			"client_id", p.ClientID, "deleted_user", owner.Name, "user", c.principal.Name)
	}
	return b.attach(ctx, c, p, settings, assigned, own)
}

// creatorRemains is ErrOtherPrincipal with the cause and the remedy, for the log.
type creatorRemains struct{ remedy string }

func (e *creatorRemains) Error() string { return ErrOtherPrincipal.Error() + "; " + e.remedy }
func (e *creatorRemains) Unwrap() error { return ErrOtherPrincipal }

// endSessionOf ends the session of a client, on whichever node it is, as a clean start of its
// creator would. It returns ErrOtherPrincipal if the session has another creator by now.
func (b *Broker) endSessionOf(ctx context.Context, id string, creator fsm.Creator) error {
	release, err := b.sessions.Claim(ctx, id)
	if err != nil {
		return errStillEnding
	}
	defer release()
	old := b.sessions.Wake(id)
	cl := b.cluster
	var epoch uint64
	if cl != nil {
		claim := fsm.Claim{ClientID: id, CleanStart: true, By: creator}
		epoch, old, err = cl.node.Claim(ctx, claim, 0, nil)
		if err != nil {
			return errs.WithCode(err, packets.ServerUnavailable)
		}
	}
	if old != nil {
		if now := old.createdBy(); !now.Admits(creator) || creator.Guest && !now.Guest {
			return ErrOtherPrincipal
		}
		if _, err := b.CloseOldConn(ctx, old, true); err != nil {
			return err
		}
	}
	if cl == nil {
		return nil
	}
	// The replicated log knows the creator until it has the end of the session.
	cl.SessionEnded(id, epoch)
	ending, cancel := syncx.ContextWhile(ctx, func() bool {
		return cl.State().Placement(id).IsReleasedBy(cl.Name(), epoch)
	})
	defer cancel()
	<-ending.Done()
	if ctx.Err() != nil {
		return errStillEnding
	}
	return nil
}

// compactCreator is an fsm.Creator in less than half of the memory. Most have only a name.
type compactCreator struct {
	name string
	rest *fsm.Creator // never changed; nil if it would be empty
}

var knownCreator = fsm.Creator{Known: true}

func (c *compactCreator) get() (creator fsm.Creator) {
	if c.rest != nil {
		creator = *c.rest
	}
	creator.Name = c.name
	return creator
}

func (c *compactCreator) set(creator fsm.Creator) {
	c.name = creator.Name
	creator.Name = ""
	switch creator {
	case fsm.Creator{}:
		c.rest = nil
	case knownCreator:
		c.rest = &knownCreator
	default:
		c.rest = new(creator)
	}
}
