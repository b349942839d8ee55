package topics

// Covers reports whether allowed matches every TopicName that asked matches. Use it to check
// whether a client may subscribe. Both arguments must be valid TopicFilters without a "$share/"
// prefix, which [ParseShare] removes. asked may also be a TopicName. Covers does not allocate.
//
// "a/#" covers "a", "a/b", "a/+" and "a/#". "a/+" does not cover "a/#". "#" and "+/#" cover each
// other, but neither covers filters that start with '$' [MQTT-4.7.2-1].
func Covers(allowed, asked string) bool {
	if hiddenFrom(asked, allowed) {
		return false
	}
	asked = spelledOut(asked)
	for a, b := 0, 0; ; {
		switch {
		case a > len(allowed):
			return b > len(asked)
		case allowed[a:] == "#":
			return true
		case b > len(asked) || asked[b:] == "#":
			return false
		}
		aEnd, bEnd := levelEnd(allowed, a), levelEnd(asked, b)
		if level := allowed[a:aEnd]; level != "+" && level != asked[b:bEnd] {
			return false
		}
		a, b = aEnd+1, bEnd+1
	}
}

// Overlap reports whether there is a TopicName that both filters match. Both must be valid
// TopicFilters without a "$share/" prefix; one may be a TopicName. It does not allocate.
func Overlap(one, other string) bool {
	if hiddenFrom(one, other) || hiddenFrom(other, one) {
		return false
	}
	one, other = spelledOut(one), spelledOut(other)
	for a, b := 0, 0; ; {
		switch {
		case a <= len(one) && one[a:] == "#", b <= len(other) && other[b:] == "#":
			return true
		case a > len(one) || b > len(other):
			return a > len(one) && b > len(other)
		}
		aEnd, bEnd := levelEnd(one, a), levelEnd(other, b)
		x, y := one[a:aEnd], other[b:bEnd]
		if x != "+" && y != "+" && x != y {
			return false
		}
		a, b = aEnd+1, bEnd+1
	}
}

// spelledOut replaces "#" and "/#" by equivalent filters in which '#' may match no level, as in all
// other filters. In these two it must match at least one, because the name would otherwise be empty
// [MQTT-4.7.3-1].
func spelledOut(filter string) string {
	switch filter {
	case "#":
		return "+/#"
	case "/#":
		return "/+/#"
	}
	return filter
}
