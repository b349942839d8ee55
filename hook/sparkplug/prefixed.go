package sparkplug

import (
	"context"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// prefixed makes the certificates behind a prefix look like those below $sparkplug: clients
// subscribe to them by that name, and cannot publish there.
type prefixed struct{ h *Hook }

// InterceptConnect implements shoal.ConnectInterceptor.
func (p prefixed) InterceptConnect(_ context.Context, e *shoal.ConnectEvent) error {
	prefix := shoal.TenantPrefix(e.Client.Tenant)
	if who := e.Client.Principal; who != nil && who.MountPoint != "" {
		prefix += strings.TrimSuffix(who.MountPoint, "/") + "/"
	}
	if found, _ := p.h.split(prefix+innerLevel, innerLevel); found == "" {
		return nil
	}
	rewrite, err := topics.NewRewrite(rootLevel+"/#", innerLevel+"/#")
	e.Rewrites = append(slices.Clip(e.Rewrites), rewrite)
	return err
}

// InterceptPublish implements shoal.PublishInterceptor.
func (p prefixed) InterceptPublish(_ context.Context, e *shoal.PublishEvent) error {
	topic := e.Message.TopicName
	if !strings.Contains(topic, "/"+innerLevel) {
		return nil
	}
	if _, isReserved := p.h.split(topic, innerLevel+"/#"); !isReserved {
		return nil
	}
	return &shoal.Error{
		ReasonCode: packets.NotAuthorized, Reason: "only the broker publishes Sparkplug certificates",
	}
}

// InterceptWill implements shoal.WillInterceptor.
func (p prefixed) InterceptWill(ctx context.Context, e *shoal.PublishEvent) error {
	return p.InterceptPublish(ctx, e)
}
