package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/packets"
)

// A session belongs to the principal that created it, for as long as that principal exists. When a
// client asks for the ClientID of a deleted one, the broker ends the session, and the client gets
// a new one.

// attachOrReplace is attach, but first ends the session if it belongs to a deleted user.
func (b *Broker) attachOrReplace(ctx context.Context, c *Conn, p *packets.Connect,
	settings *ConnectSettings, assigned bool,
) error {
	own := c.creator()
	err := b.attach(ctx, c, p, settings, assigned, own)
	if !errors.Is(err, ErrOtherPrincipal) || errors.Is(err, errWillInDoubt) {
		return err
	}
	creator := b.creatorOf(p.ClientID)
	switch inherited := c.principal.realm().Inherits && creator.Name == c.principal.Name &&
		storedPrincipal(creator.Name).Realm == nil; {
	case creator.Admits(own): // the session has ended meanwhile
	case inherited && !p.CleanStart:
		own.Name = creator.Name
	case inherited:
		if err := b.endSessionOf(ctx, p.ClientID, creator); err != nil {
			return err
		}
	default:
		owner := storedPrincipal(creator.Name)
		if err := b.checkDeleted(ctx, owner, c.principal.realm()); err != nil {
			return err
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

// checkDeleted returns nil only if the Authenticator says that the owner of a session does not
// exist. realm is that of the client who wants the ClientID.
func (b *Broker) checkDeleted(ctx context.Context, owner *Principal, realm *Realm) error {
	name := owner.Name
	ask := realm.UserExists
	if other := owner.realm().Name; other != realm.Name && (other != "" || !realm.Inherits) {
		return &creatorRemains{fmt.Sprintf("use another ClientID, or delete the session of the user "+
			"%.64q, who is from another source of users, %q", name, other)}
	}
	if realm == &noRealm {
		ask = b.access.UserExists
	}
	exists := true
	err := errors.ErrUnsupported
	if ask != nil && !b.cfg.Compatibility.KeepSessionsOfDeletedUsers {
		err = errPanic
		b.Guard(func() { exists, err = ask(ctx, name) })
	}
	var remedy string
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		remedy = "use another ClientID, or delete the session of the user %.64q"
	case err != nil:
		remedy = "the source of users did not say whether the user %.64q still exists; check it"
	case exists:
		remedy = "use another ClientID, or delete the user %.64q or the session"
	default:
		return nil
	}
	return &creatorRemains{fmt.Sprintf(remedy, name)}
}

// endSessionOf ends the session of a client, on whichever node it is, as a clean start of its
// creator would. It returns ErrOtherPrincipal if the session has another creator by now.
func (b *Broker) endSessionOf(ctx context.Context, id string, creator fsm.Creator) error {
	release, err := b.sessions.Claim(id, ctx.Done())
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
		if !old.createdBy().Admits(creator) {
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
