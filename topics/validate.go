package topics

import (
	"strings"
	"unicode/utf8"
)

// MaxLength is the maximum length of a TopicName or TopicFilter in bytes [MQTT-4.7.3-3].
const MaxLength = 65535

// ValidateName returns an error if name is not a valid TopicName. It does not allocate.
//
// A TopicName has 1 to [MaxLength] bytes of well-formed UTF-8, without U+0000, '+' and '#'. Names
// that start with '$' are valid. The caller must decide whether a client may publish to them.
func ValidateName(name string) error {
	if err := validateText(name); err != nil {
		return err
	}
	if HasWildcard(name) {
		return ErrWildcard
	}
	return nil
}

// ValidateFilter returns an error if filter is not a valid TopicFilter. It does not allocate.
//
// The rules are the same as for [ValidateName], except that '#' is allowed as the last level, and
// '+' as any level. A filter that starts with "$share/" must be a valid shared subscription; see
// [ParseShare].
func ValidateFilter(filter string) error {
	if err := validateText(filter); err != nil {
		return err
	}
	s, ok, err := ParseShare(filter)
	if err != nil {
		return err
	}
	if ok {
		filter = s.Filter
	}
	return validateWildcards(filter)
}

func validateText(s string) error {
	switch {
	case s == "":
		return ErrEmpty
	case len(s) > MaxLength:
		return ErrTooLong
	case strings.IndexByte(s, 0) >= 0:
		return ErrNull
	case !utf8.ValidString(s):
		return ErrNotUTF8
	}
	return nil
}

func validateWildcards(filter string) error {
	for pos := 0; pos <= len(filter); {
		end := levelEnd(filter, pos)
		switch level := filter[pos:end]; {
		case strings.IndexByte(level, '#') >= 0:
			if level != "#" || end != len(filter) {
				return ErrMultiLevel // [MQTT-4.7.1-1]
			}
		case strings.IndexByte(level, '+') >= 0:
			if level != "+" {
				return ErrSingleLevel // [MQTT-4.7.1-2]
			}
		}
		pos = end + 1
	}
	return nil
}
