package source

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
)

// Authorize implements shoal.Authorizer.
func (a *Authenticator) Authorize(ctx context.Context, r *shoal.AccessRequest) error {
	a.link.Join(ctx)
	closed := a.isClosed(ctx, r)
	d, err := a.decide(ctx, r, closed)
	switch {
	case errors.Is(err, access.ErrGroupClosed):
		a.n.denied.Add(1)
		return &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: access.ErrGroupClosed.Reason}
	case d == acl.Denied && errors.Is(err, ErrDenied):
		a.n.denied.Add(1)
		return &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: "access is refused", Err: err}
	case isDown(err) && a.cfg.WhenDown == Allow && !closed && !isPrivate(r):
		a.n.allowedDown.Add(1)
	case err != nil:
		a.n.denied.Add(1)
		return a.undecided(r.Principal, err)
	case d == acl.Denied:
		a.n.denied.Add(1)
		return &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: "access is refused"}
	case d == acl.NoMatch && !a.allowsUnmatched(r):
		a.n.denied.Add(1)
		return &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: "no rule allows it"}
	case a.cfg.ACL != Anyone && isPrivate(r):
		access.GroupPrivate.Admit(ctx)
	}
	a.n.allowed.Add(1)
	return nil
}

// decide applies the rules of a client. closed is the result of isClosed.
func (a *Authenticator) decide(ctx context.Context, r *shoal.AccessRequest, closed bool,
) (acl.Decision, error) {
	l := loginOf(r.Principal)
	s := &Subject{ClientID: r.ClientID}
	if r.Principal != nil {
		s.UserName = r.Principal.Name
	}
	s.Name = s.UserName
	if a.cfg.ACL == ByClientID {
		s.Name = s.ClientID
	}
	// With auth.Authorized, this source need not know the user, unless it has reviewed the client.
	if l != nil && l.by != a && l.known.Load().of != a {
		s.User = l.known.Load().user
		l = nil
	}
	if l != nil {
		var err error
		s.User, err = a.current(ctx, r.Principal, l)
		if errors.Is(err, errs.ErrAmbiguous) {
			return acl.NoMatch, err
		}
		if why, ok := errors.AsType[*revoked](err); ok {
			if !r.Will || why.user == nil {
				return acl.Denied, nil
			}
			s.User = why.user // a new password ends the connection, and that is what a will is for
		}
	}
	switch {
	case s.User != nil && (expired(s.User) || s.User.Disabled && r.Action == shoal.ActionPublish):
		return acl.Denied, nil
	case a.cfg.ACL == Anyone:
		return acl.Allowed, nil
	case s.User != nil && s.User.Superuser:
		access.AdmitSuperuser(ctx)
		return acl.Allowed, nil
	case s.User != nil && userlimits.RefusesWildcards(s.User.Attributes, r):
		return acl.Denied, nil
	}
	if j, ok := a.source.(Judge); ok && (s.User == nil || !s.User.HasRules) {
		if closed {
			return a.judgeJoining(ctx, j, l, s, r)
		}
		if d := a.access(l, s, nil).Decide(r); d != acl.NoMatch {
			return d, nil
		}
		return a.askJudge(ctx, j, s, r)
	}
	list, err := a.rules(ctx, s)
	switch {
	case err != nil:
		return acl.NoMatch, err
	case s.User != nil && s.User.Superuser: // Source.Rules has found the user
		access.AdmitSuperuser(ctx)
		return acl.Allowed, nil
	}
	asksForPart := access.AsksForPart(ctx)
	access := a.access(l, s, list)
	if r.Group != "" {
		if err := mayJoin(ctx, access, r, closed); err != nil {
			return acl.Denied, err
		}
	}
	d := access.Decide(r)
	if (a.cfg.FilterOnDelivery || asksForPart) && r.Action == shoal.ActionSubscribe &&
		(d == acl.Denied || d == acl.NoMatch && !a.allowsUnmatched(r)) &&
		r.Restrict(append(access.Readable(r), shoal.TopicRule{Allow: a.allowsUnmatched(r)})) {
		return acl.Allowed, nil
	}
	if d == acl.Denied {
		return d, deniedBy(access.Denial(r))
	}
	return d, nil
}

// isPrivate reports whether r is for topics that only a rule can allow.
func isPrivate(r *shoal.AccessRequest) bool {
	return r.Action == shoal.ActionSubscribe && access.IsPrivateGroup(r.Topic)
}

func (a *Authenticator) allowsUnmatched(r *shoal.AccessRequest) bool {
	return a.cfg.AllowUnmatched && !isPrivate(r)
}

func deniedBy(rule string) error { return fmt.Errorf("%w %q", ErrDenied, rule) }

// access returns the rules with the values of the client.
func (a *Authenticator) access(l *login, s *Subject, list *acl.List) *acl.Access {
	if l != nil {
		if m := l.memo.Load(); m != nil && m.list == list && m.user == s.User {
			return m.access
		}
	}
	c := acl.Client{UserName: s.UserName, ClientID: s.ClientID}
	if s.User != nil {
		c.Attributes = s.User.Attributes
	}
	access := a.everybody.Merge(list).For(c)
	if l != nil {
		l.memo.Store(&memo{list, s.User, access})
	}
	return access
}

// rules returns the rules of a client, from the cache or the source.
func (a *Authenticator) rules(ctx context.Context, s *Subject) (*acl.List, error) {
	if s.User != nil && s.User.HasRules {
		return s.User.Rules, nil
	}
	if a.cfg.Local {
		return askHere(ctx, a, func(ctx context.Context) (*acl.List, error) {
			return a.askRules(ctx, s)
		})
	}
	key := s.Name
	old, ok, fresh := cachesOf(a).lists.get(key, time.Now())
	if fresh {
		a.n.hits.Add(1)
		return old, nil
	}
	return ask(ctx, a, cachesOf(a).lists, question[*acl.List]{
		kind: "rules", key: key, name: s.Name,
		ask: func(ctx context.Context) (*acl.List, error) { return a.askRules(ctx, s) },
		keep: func(list *acl.List) (string, time.Duration) {
			return key, a.until(list.Len() > 0)
		},
	}, old, ok)
}

func (a *Authenticator) askRules(ctx context.Context, s *Subject) (*acl.List, error) {
	list, err := a.source.Rules(ctx, s)
	if list != nil && err != nil {
		a.cfg.Logger.Warn("the stored rules of a user or group are invalid and ignored", "source", a.cfg.Name, "name", s.Name,
			"error", err)
		err = nil
	}
	return list, err
}

// askJudge returns the decision about one topic, from the cache or from the Judge.
func (a *Authenticator) askJudge(
	ctx context.Context, j Judge, s *Subject, r *shoal.AccessRequest,
) (acl.Decision, error) {
	if a.cfg.Local {
		var rule error // it is no failure of the source
		d, err := askHere(ctx, a, func(ctx context.Context) (acl.Decision, error) {
			d, err := j.Judge(ctx, s, r)
			if errors.Is(err, ErrDenied) {
				rule = err
				err = nil
			}
			return d, err
		})
		return d, errors.Join(err, rule)
	}
	// A cached decision could not repeat a call of Restrict, so the Judge must not make one.
	r = &shoal.AccessRequest{
		ClientID: r.ClientID, Principal: r.Principal, Action: r.Action, Topic: r.Topic, QoS: r.QoS,
		Retain: r.Retain, Group: r.Group, Will: r.Will,
	}
	flags := string([]byte{byte(r.Action), byte(r.QoS), bit(r.Retain), bit(r.Will)})
	var tenant string
	if r.Principal != nil {
		tenant = r.Principal.Tenant
	}
	key := a.mac(tenant, s.UserName, s.ClientID, flags, r.Topic, r.Group)
	old, ok, fresh := cachesOf(a).decisions.get(key, time.Now())
	if fresh {
		a.n.hits.Add(1)
		return old, nil
	}
	return ask(ctx, a, cachesOf(a).decisions, question[acl.Decision]{
		kind: "judge", key: key, name: s.Name,
		ask: func(ctx context.Context) (acl.Decision, error) { return j.Judge(ctx, s, r) },
		keep: func(d acl.Decision) (string, time.Duration) {
			return key, a.until(d == acl.Allowed)
		},
	}, old, ok)
}

func bit(b bool) byte {
	if b {
		return 1
	}
	return 0
}
