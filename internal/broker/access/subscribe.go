package access

import (
	"errors"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// CheckFilter returns an error if a client may not subscribe to a valid TopicFilter, whatever the
// Authorizer says. It decides for a SUBSCRIBE, for an operator who subscribes in the client's
// place, and for an explanation. mount is the client's mount point, and p may be nil. Later checks
// of rights do not ask it, so a new rule here does not end a stored subscription.
func (c *Control) CheckFilter(clientID, mount, filter string, p *Principal) error {
	match := filter
	if share, isShared, _ := topics.ParseShare(filter); isShared {
		match = share.Filter
	}
	switch {
	case naming.IsReserved(match), c.IsForeign(match, clientID, p):
		return ErrReservedTopic
	case !strings.HasPrefix(c.TopicsOf(filter), mount):
		return ErrOutsideMount
	}
	return nil
}

// TopicsOf returns the filter for the topics of the messages that a subscription gets.
func (c *Control) TopicsOf(filter string) string {
	if share, isShared, _ := topics.ParseShare(filter); isShared {
		return share.Filter
	}
	if f, ok := naming.ParseStreamFilter(filter); ok && c.cfg.HasStreams() {
		return f.FullTopics()
	}
	return filter
}

// SubscribeRequest returns the question whether a client may have a subscription. r receives the
// topics to which the Authorizer restricts the subscription.
func (c *Control) SubscribeRequest(clientID string, p *Principal, filter string, qos packets.QoS,
	r *Restriction,
) Request {
	request := Request{
		ClientID: clientID, Principal: p, Action: ActionSubscribe, Topic: filter, QoS: qos,
		Restriction: r,
	}
	if share, isShared, _ := topics.ParseShare(filter); isShared {
		request.Topic, request.Group = share.Filter, share.Group
	} else if f, ok := naming.ParseStreamFilter(filter); ok && c.cfg.HasStreams() {
		request.Topic = f.Right(f.Topics)
	}
	return request
}

// NameMountPoint adds the mount point to ErrOutsideMount, for an operator. It returns any other
// error as it is.
func NameMountPoint(err error, mount string) error {
	if !errors.Is(err, ErrOutsideMount) {
		return err
	}
	return &errs.Error{
		ReasonCode: packets.NotAuthorized,
		Reason:     fmt.Sprintf("all topics of the client begin with its mount point %q", mount),
	}
}
