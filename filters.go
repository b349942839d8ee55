package shoal

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
)

// checkFilters returns an error for each valid TopicFilter for which the program could never get a
// message.
func (b *Broker) checkFilters(filters []string) error {
	return inventory.CheckOwnFilters(filters, partsOf(b).hooks.hasStreams())
}

func (h *hooks) hasStreams() bool { return slices.Contains(h.reserved, streamname.Level) }

// handledTopic returns the topic in "$name/argument/topic", if a publish handler has the name.
func (b *Broker) handledTopic(name string) (topic string, ok bool) {
	if !strings.HasPrefix(name, "$") {
		return "", false
	}
	levels := strings.SplitN(name, "/", 3)
	isNamed := func(h handler) bool { return h.name == levels[0] }
	if len(levels) < 3 || !slices.ContainsFunc(partsOf(b).cfg.handlers, isNamed) {
		return "", false
	}
	return levels[2], true
}

// checkPrefixOrder returns an error for a topic that has the prefix of a tenant in front of the
// name of a publish handler. The handler would not get the message, and nor would anybody else.
func (b *Broker) checkPrefixOrder(name string) error {
	tenant, own := SplitTenant(name)
	if tenant == "" {
		return nil
	}
	topic, handled := b.handledTopic(own)
	if !handled {
		return nil
	}
	return &Error{
		ReasonCode: packets.TopicNameInvalid,
		Reason: fmt.Sprintf("the prefix of the tenant belongs to the message's own topic: write %.200q",
			strings.TrimSuffix(own, topic)+TenantPrefix(tenant)+topic),
	}
}
