package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// This file asks the questions about permissions that a PUBLISH or a SUBSCRIBE would ask.

// accessAnswer is the answer to a question for the Authorizer.
type accessAnswer struct {
	// Asked is false if there is an Authorizer, and the principal of the client is not known. If
	// only its name is, Err is the refusal for that name, which its attributes or groups may
	// overrule.
	Asked bool
	Err   error // why the access is denied; nil if it is allowed
	// Restricted: a subscription is allowed, but not for the topic. Err says why.
	Restricted bool
}

var errRestricted = errors.New("the rules of the client leave out this topic")

// login asks for one client.
type login struct {
	engine.Login
	control *access.Control
}

// mayPublish asks whether the client may publish a message.
func (l *login) mayPublish(ctx context.Context, r *ExplainRequest) accessAnswer {
	var closed error
	switch {
	case !strings.HasPrefix(r.Topic, l.Mount):
		closed = access.ErrOutsideMount
	case naming.IsServerTopic(r.Topic), l.control.IsForeign(r.Topic, l.ClientID, l.Principal):
		closed = access.ErrTopicOfServer
	}
	return l.ask(ctx, closed, &access.Request{
		ClientID: l.ClientID, Action: access.ActionPublish, Topic: r.Topic, QoS: r.QoS.Value,
		Retain: r.Retain,
	})
}

// mayUnknownPublish answers for a client without a session, whose principal is not known.
func (in *Inspector) mayUnknownPublish(topic string) accessAnswer {
	if naming.IsServerTopic(topic) {
		return accessAnswer{Asked: true, Err: access.ErrTopicOfServer}
	}
	return accessAnswer{Asked: !in.b.Access().HasAuthorizer()}
}

// mayReceive asks whether the client may have a subscription, and get a topic through it.
func (l *login) mayReceive(ctx context.Context, sub *monitor.ClientSubscription, topic string,
) accessAnswer {
	var r access.Restriction
	request := l.control.SubscribeRequest(l.ClientID, nil, sub.TopicFilter, sub.QoS, &r)
	closed := l.control.CheckFilter(l.ClientID, l.Mount, sub.TopicFilter, l.Principal)
	a := l.ask(ctx, closed, &request)
	a.Restricted = a.Err == nil && !r.Allows(topic)
	if a.Restricted {
		// If the Authorizer cannot restrict the subscription, it refuses it, and may name the rule.
		request.Topic = topic
		request.Restriction = nil
		a.Err = cmp.Or(l.ask(ctx, nil, &request).Err, errRestricted)
		a.Asked = l.HasLogin
	}
	return a
}

// ask asks with as much of the Principal as can be found. closed is the broker's own refusal, or
// nil.
func (l *login) ask(ctx context.Context, closed error, r *access.Request) accessAnswer {
	askFor := func(p *access.Principal) error {
		r.Principal = p
		return l.control.Ask(ctx, r)
	}
	switch {
	case naming.IsReserved(l.ClientID):
		return accessAnswer{Asked: true}
	case closed != nil:
		return accessAnswer{Asked: true, Err: access.NameMountPoint(closed, l.Mount)}
	case !l.IsKnown:
		return accessAnswer{Asked: !l.control.HasAuthorizer()}
	}
	if l.Principal != nil {
		// A login that has ended is denied everything. The permissions of its user count instead.
		err := askFor(l.Principal)
		if err == nil || !l.IsAbsent || !access.IsRefused(ctx, l.control.Review(ctx, l.Principal)) {
			return accessAnswer{Asked: true, Err: err}
		}
	}
	if l.Named != nil {
		if found, _ := l.control.FindPrincipal(ctx, l.ClientID, l.Named); found != nil {
			return accessAnswer{Asked: true, Err: askFor(found)}
		}
	}
	err := askFor(&access.Principal{Name: l.User, Realm: l.Realm})
	return accessAnswer{Asked: err == nil, Err: err}
}

// whyUserIsRefused says why the user of an offline client cannot connect. It returns "" if the user
// can, or if the Authenticator cannot tell without a login.
func (l *login) whyUserIsRefused(ctx context.Context) string {
	if !l.IsAbsent || l.Named == nil || naming.IsReserved(l.ClientID) {
		return ""
	}
	_, err := l.control.FindPrincipal(access.ForLogin(ctx), l.ClientID, l.Named)
	switch {
	case errors.Is(err, access.ErrDisabled):
		return fmt.Sprintf("its user %q is disabled", l.Named.Name)
	case !access.IsRefused(ctx, err):
		return ""
	}
	if _, err := l.control.LookUp(ctx, l.ClientID, l.Named); errors.Is(err, access.ErrUserGone) {
		return fmt.Sprintf("its user %q does not exist", l.Named.Name)
	}
	return ""
}
