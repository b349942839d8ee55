package session

import (
	"strings"
	"unsafe"
)

// aliasString returns b as a string without copying. b must not be changed afterwards.
func aliasString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// aliasBytes returns s as bytes without copying. They must not be changed.
func aliasBytes(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

// topicAliases assigns the Topic Aliases of one connection to the first topics that are sent. An
// alias never changes its topic, so that the client cannot confuse two topics.
type topicAliases map[string]uint16

// lookup returns the alias of a topic, and whether the client already knows it. alias is 0 if
// there is none left [MQTT-3.1.2-26, -27].
func (a *topicAliases) lookup(topic string, maximum uint16) (alias uint16, known bool) {
	if maximum == 0 {
		return 0, false
	}
	alias, known = (*a)[topic]
	if known {
		return alias, true
	}
	if len(*a) >= int(maximum) {
		return 0, false
	}
	return uint16(len(*a) + 1), false
}

// learn records that the client has been sent a PUBLISH with the topic and its new alias.
func (a *topicAliases) learn(topic string, alias uint16) {
	if *a == nil {
		*a = make(topicAliases)
	}
	(*a)[strings.Clone(topic)] = alias // the topic shares its memory with the payload
}
