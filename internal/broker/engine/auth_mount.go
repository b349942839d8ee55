package engine

import (
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
)

// A mount point exists only at the boundary to the client. The broker adds it to TopicNames,
// TopicFilters (after the ShareName of a shared subscription), the will's topic and Response Topics
// when it reads a packet, and removes it when it writes a PUBLISH. All other code uses full topics:
// the Authorizer, hooks, $SYS, the storage, other nodes and the application. Therefore the mount
// point is not stored with a session.

// applyPrincipal applies the limits and the mount point of the Principal to the connection.
func (c *Conn) applyPrincipal(p *packets.Connect) error {
	c.applyLimits(c.principal.Limits)
	mount := c.principal.MountPoint
	if err := naming.CheckMountPoint(mount); err != nil {
		return &errs.Error{
			ReasonCode: packets.NotAuthorized,
			Err:        fmt.Errorf("the Authenticator returned MountPoint %q: %w", mount, err),
		}
	}
	if mount != "" {
		mount = strings.TrimSuffix(mount, "/") + "/"
	}
	c.mount = naming.TenantPrefix(c.principal.Tenant) + mount
	w := p.Will
	if c.mount == "" || w == nil {
		return nil
	}
	w.TopicName = c.mountTopic(w.TopicName)
	if c.outsideMount(w.TopicName) {
		return errWillOutsideMount
	}
	if c.b.limits.IsTooLong(w.TopicName) {
		return limits.ErrTopicTooLong
	}
	c.mountResponse(&w.Properties)
	return nil
}

var errWillOutsideMount = &errs.Error{
	ReasonCode: packets.TopicNameInvalid, Reason: access.ErrOutsideMount.Reason,
}

// mountTopic adds the mount point to a TopicName of the client. Names that start with "$" stay
// unchanged, and are refused later. Below the mount point, they would match the client's wildcards,
// which "$" topics must not do [MQTT-4.7.2-1].
func (c *Conn) mountTopic(name string) string { return mounted(c.mount, name) }

func mounted(mount, name string) string {
	switch {
	case mount == "":
		return name
	case !strings.HasPrefix(name, "$"):
		return mount + name
	case strings.HasPrefix(name, naming.TenantRoot):
		// Unchanged, it would be within the mount point, or a Response Topic of another tenant.
		return ReservedPrefix + name
	}
	return name
}

func (c *Conn) mountResponse(p *packets.Properties) {
	if topic, ok := p.ResponseTopic.Get(); ok {
		topic, _ = c.readExtras().topics.ToBrokerAndBack(topic)
		p.ResponseTopic = packets.Some(c.mountTopic(topic))
	}
}

// outsideMount reports whether a TopicName or TopicFilter is not below the client's mount point.
func (c *Conn) outsideMount(topic string) bool { return !strings.HasPrefix(topic, c.mount) }

// outside returns the session's subscriptions that are not below the mount point, from a time
// when the client had another one, and those in tenants that it may no longer reach.
func (s *Session) outside(mount string, p *access.Principal) (list []*Subscription) {
	s.lock()
	defer s.unlock()
	for sub := range s.subs.All() {
		filter := s.b.access.TopicsOf(sub.filter)
		if !strings.HasPrefix(filter, mount) || s.b.access.IsForeign(filter, s.clientID, p) {
			list = append(list, sub)
		}
	}
	return list
}
