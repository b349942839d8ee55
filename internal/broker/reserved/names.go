package reserved

import (
	"strings"

	"github.com/shoalmq/shoal/internal/broker/ownqueue"
	"github.com/shoalmq/shoal/internal/broker/sys"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
)

// IsServerTopic reports whether only the broker publishes to a TopicName.
func IsServerTopic(topic string) bool {
	return len(topic) > 4 && topic[0] == '$' && (strings.HasPrefix(topic, sys.TopicPrefix) ||
		ownqueue.IsReserved(topic))
}

// IsForeign reports whether a TopicName or a TopicFilter is of a tenant that is not the client's.
// Only the program may use the topics of all.
func IsForeign(topic, clientID string) bool {
	return tenancy.IsForeign(topic, clientID) && !ownqueue.IsReserved(clientID)
}
