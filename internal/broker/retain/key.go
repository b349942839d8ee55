package retain

// Messages are in the order of topics.Names, where a slash is less than all other bytes. So all
// topics below a level follow it directly. A chunks.Map compares plain bytes. The key of a topic
// therefore has a zero for each slash, and each byte that is less than a slash is raised by one.

// These are "/", "+", "#" and "$" in a key.
const (
	separator   = "\x00"
	singleLevel = string('+' + 1)
	multiLevel  = string('#' + 1)
	dollar      = '$' + 1
)

// usualKey is the size in bytes up to which a key is built on the stack.
const usualKey = 128

var toKey, toTopic = func() (toKey, toTopic [256]byte) {
	for c := range 256 {
		switch {
		case c < '/':
			toKey[c] = byte(c + 1)
		case c > '/':
			toKey[c] = byte(c)
		}
		toTopic[toKey[c]] = byte(c)
	}
	return toKey, toTopic
}()

// appendKey appends the key of a TopicName or a TopicFilter.
func appendKey(b []byte, topic string) []byte { return appendTranslated(b, topic, &toKey) }

func appendTopic(b []byte, key string) []byte { return appendTranslated(b, key, &toTopic) }

func keyOf(topic string) string { return aliasString(appendKey(nil, topic)) }

func topicOf(key string) string { return aliasString(appendTopic(nil, key)) }

func appendTranslated(b []byte, s string, table *[256]byte) []byte {
	b = append(b, s...)
	added := b[len(b)-len(s):]
	for i, c := range added {
		added[i] = table[c]
	}
	return b
}
