package naming

import (
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// queueInfix separates the name of a bridge from that of a further queue.
const queueInfix = "@/"

// QueueID returns the ClientID of a bridge's queue. The main queue has the name "".
func QueueID(bridge, queue string) string {
	if queue == "" {
		return BridgePrefix + bridge
	}
	return BridgePrefix + bridge + queueInfix + queue
}

// QueueOf returns the name of the further queue that has a ClientID, or "".
func QueueOf(clientID string) string {
	if !strings.HasPrefix(clientID, BridgePrefix) {
		return ""
	}
	_, queue, _ := strings.Cut(clientID, queueInfix)
	return queue
}

// QueueSettings are the settings of a bridge's queue; see shoal.BridgeSubscription.
//
// They must apply before the bridge has subscribed again after a restart or a failover. So the
// session has each of them as a subscription to a reserved topic on which nothing is published.
// Subscriptions are stored, moved and backed up with their session, also by earlier releases.
type QueueSettings struct {
	Except     map[string][]string
	RingBytes  int
	RingAge    time.Duration
	LatestOnly bool
	// Further has the names of the bridge's other queues, so that the node with the main queue
	// finds them all.
	Further []string
}

// The filter of a setting is settingPrefix, one of these words, and the values as further levels.
const (
	settingPrefix = SystemPrefix + "queue-setting/"

	settingExcept  = "except"
	settingBytes   = "ring-bytes"
	settingAge     = "ring-age"
	settingLatest  = "latest-only"
	settingFurther = "further"
)

var levelEscaper = strings.NewReplacer("%", "%25", "/", "%2F", "+", "%2B", "#", "%23")

// IsQueueSetting reports whether a TopicFilter stands for a setting.
func IsQueueSetting(filter string) bool { return strings.HasPrefix(filter, settingPrefix) }

// IsRing reports whether the queue is a ring buffer.
func (s *QueueSettings) IsRing() bool { return s.RingBytes > 0 || s.RingAge > 0 }

// Discards reports whether the queue is meant to remove messages that it has not delivered.
func (s *QueueSettings) Discards() bool { return s.IsRing() || s.LatestOnly }

// Filters returns the filters that stand for the settings.
func (s *QueueSettings) Filters() (filters []string) {
	add := func(word string, values ...string) {
		for i, value := range values {
			values[i] = levelEscaper.Replace(value)
		}
		filters = append(filters, settingPrefix+strings.Join(slices.Insert(values, 0, word), "/"))
	}
	for _, filter := range slices.Sorted(maps.Keys(s.Except)) {
		for _, exception := range s.Except[filter] {
			add(settingExcept, filter, exception)
		}
	}
	if s.RingBytes > 0 {
		add(settingBytes, strconv.Itoa(s.RingBytes))
	}
	if s.RingAge > 0 {
		add(settingAge, s.RingAge.String())
	}
	if s.LatestOnly {
		add(settingLatest)
	}
	for _, queue := range s.Further {
		add(settingFurther, queue)
	}
	return filters
}

// Apply adds the setting for which a filter stands, or removes it. It returns the key of Except
// that it has changed, or "". It ignores any other filter, such as a setting of a later release.
func (s *QueueSettings) Apply(filter string, adds bool) (excepted string) {
	rest, isSetting := strings.CutPrefix(filter, settingPrefix)
	if !isSetting {
		return ""
	}
	word, rest, _ := strings.Cut(rest, "/")
	value, second, _ := strings.Cut(rest, "/")
	// Filters has written these values, so there are no errors.
	value, _ = url.PathUnescape(value)
	second, _ = url.PathUnescape(second)
	switch word {
	case settingExcept:
		if s.Except == nil {
			s.Except = make(map[string][]string)
		}
		s.Except[value] = applyToList(s.Except[value], second, adds)
		return value
	case settingBytes:
		bytes, _ := strconv.Atoi(value)
		applyToValue(&s.RingBytes, bytes, adds)
	case settingAge:
		age, _ := time.ParseDuration(value)
		applyToValue(&s.RingAge, age, adds)
	case settingLatest:
		s.LatestOnly = adds
	case settingFurther:
		s.Further = applyToList(s.Further, value, adds)
	}
	return ""
}

func applyToList(list []string, value string, adds bool) []string {
	list = slices.DeleteFunc(list, func(other string) bool { return other == value })
	if adds {
		return append(list, value)
	}
	return list
}

// applyToValue ignores the removal of an earlier value, which follows the addition of the new one.
func applyToValue[T int | time.Duration](setting *T, value T, adds bool) {
	if adds {
		*setting = value
	} else if *setting == value {
		*setting = 0
	}
}
