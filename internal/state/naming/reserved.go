package naming

import "strings"

// IsServerTopic reports whether only the broker publishes to a TopicName.
func IsServerTopic(topic string) bool {
	return len(topic) > 4 && topic[0] == '$' && (strings.HasPrefix(topic, SysPrefix) ||
		IsReserved(topic))
}

// IsForeign reports whether a TopicName or a TopicFilter is of a tenant that is not the client's.
// Only the application may use the topics of all.
func IsForeign(topic, clientID string) bool {
	return isOfOtherTenant(topic, clientID) && !IsReserved(clientID)
}

// LockSuffix ends the ClientID of the session that chooses the node on which a service runs. The
// name of a subscription cannot contain it.
const LockSuffix = "@once"

// SysPrefix starts the topics on which the broker publishes its statistics.
const SysPrefix = "$SYS/"
