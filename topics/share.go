package topics

import "strings"

const sharePrefix = "$share/"

// Shared is a shared subscription; see [ParseShare].
type Shared struct {
	Group string // the ShareName
	// the TopicFilter of the group, without "$share/" and the ShareName
	Filter string
}

// ParseShare splits "$share/{ShareName}/{filter}". ok is false if filter does not start with
// "$share/" and is thus an ordinary filter, which is not an error. err is one of [ErrShareName],
// [ErrShareWildcard] and [ErrShareFilter] [MQTT-4.8.2-1] [MQTT-4.8.2-2]. ParseShare does not check
// s.Filter; use [ValidateFilter] for that.
//
// The strings in s share the memory of filter.
func ParseShare(filter string) (s Shared, ok bool, err error) {
	rest, ok := strings.CutPrefix(filter, sharePrefix)
	if !ok {
		return Shared{}, false, nil
	}
	group, inner, _ := strings.Cut(rest, "/")
	switch {
	case group == "":
		return Shared{}, true, ErrShareName
	case HasWildcard(group):
		return Shared{}, true, ErrShareWildcard
	case inner == "":
		return Shared{}, true, ErrShareFilter
	}
	return Shared{Group: group, Filter: inner}, true, nil
}

// String returns the complete TopicFilter, with "$share/".
func (s Shared) String() string { return sharePrefix + s.Group + "/" + s.Filter }
