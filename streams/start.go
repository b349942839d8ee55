package streams

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/broker/stream"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// offsetProperty is the User Property of a SUBSCRIBE that says where to start. EMQX has the same.
const offsetProperty = "stream-offset"

// offsetOf returns the value of that property, or "".
func offsetOf(properties []packets.UserProperty) string {
	for _, p := range properties {
		if p.Key == offsetProperty {
			return p.Value
		}
	}
	return ""
}

func badFilter(format string, args ...any) error {
	return &errs.Error{ReasonCode: packets.TopicFilterInvalid, Reason: fmt.Sprintf(format, args...)}
}

// misplacedStart finds a start among the topics of a filter: without its $, or at a later level.
var misplacedStart = regexp.MustCompile(`(^|/\$|^\$)(last|since|from)=|(^|/)\$topic=`)

// maxStart limits the text of a start, which is stored with its cursor.
const maxStart = 64

// parseStart returns the start of a subscription. level is that of its filter, such as "$last=100",
// and offset the value of offsetProperty. Either may be "".
func parseStart(level, offset string, now time.Time) (stream.Start, error) {
	text := strings.TrimPrefix(level, "$") + offset
	switch {
	case level != "" && offset != "":
		return stream.Start{}, badFilter("give the start in the filter or in %s, not in both",
			offsetProperty)
	case text == "":
		return stream.Start{}, nil
	}
	key, value, hasKey := strings.Cut(text, "=")
	if !hasKey { // EMQX has earliest, latest, and a time in microseconds
		key, value = "from", text
		if micro, err := strconv.ParseInt(text, 10, 64); err == nil && micro >= 0 {
			return startAt(time.UnixMicro(micro)), nil
		}
	}
	if start, ok := startOf(key, value, now); ok && len(text) <= maxStart {
		return start, nil
	}
	return stream.Start{}, badFilter("%.80q is not a starting point; use $last=100, $since=1h, "+
		"$since=2030-01-31T12:00:00Z, $from=POSITION, $from=earliest or $from=latest", level+offset)
}

func startOf(key, value string, now time.Time) (_ stream.Start, ok bool) {
	number, err := strconv.ParseUint(value, 10, 63)
	switch {
	case key == "from" && value == "earliest":
		return stream.Start{}, true
	case key == "from" && value == "latest":
		return stream.Start{Kind: stream.FromLast}, true
	case key == "from":
		return stream.Start{Number: number}, err == nil
	case key == "last":
		return stream.Start{Kind: stream.FromLast, Number: number}, err == nil
	case key != "since":
		return stream.Start{}, false
	}
	if ago, err := setting.ParseDuration(value); err == nil {
		return startAt(now.Add(-ago)), true
	}
	at, err := time.Parse(time.RFC3339, value)
	return startAt(at), err == nil
}

// beginning is how a reader has started. It is the Data of its cursor.
type beginning struct {
	offset string // the value of offsetProperty
	// since is the time of the start, in Unix nanoseconds, if that lay in the future. Otherwise it
	// is 0.
	since int64
}

func (b beginning) encode() []byte {
	data := codec.AppendString(nil, b.offset)
	return codec.AppendUint(data, uint64(b.since))
}

// beginningOf returns the zero value for a cursor without Data.
func beginningOf(c *core.Cursor) beginning {
	r := codec.NewReader(c.Data)
	return beginning{offset: r.String(), since: int64(r.Uint())}
}
