package setting

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/redact"
)

var (
	durationPart = regexp.MustCompile(`([\d.]+) ?([a-zA-Zµ]+) ?`)
	// durationUnits has further names of the units of time.ParseDuration, without a plural s.
	durationUnits = map[string]string{
		"sec": "s", "second": "s", "min": "m", "minute": "m", "hour": "h", "hr": "h",
		"msec": "ms", "millisecond": "ms",
	}
)

// ParseDuration parses the format of time.ParseDuration, also with spaces, days and longer names of
// units, as in "1d 12h" and "5 minutes".
func ParseDuration(text string) (time.Duration, error) {
	d, err := time.ParseDuration(durationPart.ReplaceAllStringFunc(text, func(part string) string {
		m := durationPart.FindStringSubmatch(part)
		if m[2] != "M" { // which may mean months
			m[2] = strings.ToLower(m[2])
		}
		number := m[1]
		unit := strings.TrimSuffix(m[2], "s")
		if days, err := strconv.ParseFloat(number, 64); err == nil && (m[2] == "d" || unit == "day") {
			return strconv.FormatFloat(24*days, 'f', -1, 64) + "h"
		}
		if short, ok := durationUnits[unit]; ok {
			return number + short
		}
		return number + m[2]
	}))
	if err != nil || d < 0 {
		return 0, fmt.Errorf("%q is not a time such as 30s, 5m or 1d", redact.Word(text))
	}
	return d, nil
}
