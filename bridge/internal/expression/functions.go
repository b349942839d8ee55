package expression

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/expr-lang/expr"

	"github.com/shoalmq/shoal/internal/state/session"
)

// functions are those that an expression has in addition to the library's. The patcher replaces the
// calls of influxLine, which needs the env.
var functions = []expr.Option{
	expr.Function("fromUnix", func(args ...any) (any, error) { return fromUnix(args[0], time.Second) },
		new(func(any) time.Time)),
	expr.Function("fromUnixMilli", fromUnixMilli, new(func(any) time.Time)),
	expr.Function("influxLine", func(args ...any) (any, error) { return influxLine(new(env), args) },
		new(func(any, any, any, time.Time) string)),
}

func noUnixTime(v any) error {
	return fmt.Errorf("%s is no Unix time in this unit; use fromUnix for seconds, and fromUnixMilli for milliseconds", describe(v))
}

// fromUnixMilli refuses the numbers that are the years 1973 to 5138 in seconds. As milliseconds
// they would be a time from 1970 to 1973, at which no message was sent.
func fromUnixMilli(args ...any) (any, error) {
	if n, ok := asNumber(args[0]); ok && nearest(n) >= 1e8 && nearest(n) < 1e11 {
		return nil, noUnixTime(n)
	}
	return fromUnix(args[0], time.Millisecond)
}

// fromUnix returns the time for a number of units since 1970. A number in a smaller unit is
// refused, because it is after the year 9999.
func fromUnix(v any, unit time.Duration) (any, error) {
	const year1, year10000 = -62135596800, 253402300800
	n, ok := asNumber(v)
	seconds := nearest(n) * unit.Seconds()
	if !ok || !(seconds >= year1 && seconds < year10000) {
		return nil, noUnixTime(v)
	}
	if isWhole(n) {
		return time.UnixMilli(int64(nearest(n)) * unit.Milliseconds()).UTC(), nil
	}
	r, err := rational(n)
	if err != nil {
		return nil, err
	}
	nanoseconds := new(big.Int).Mul(r.Num(), big.NewInt(int64(unit)))
	nanoseconds.Quo(nanoseconds, r.Denom())
	whole, rest := new(big.Int).QuoRem(nanoseconds, big.NewInt(1e9), new(big.Int))
	return time.Unix(whole.Int64(), rest.Int64()).UTC(), nil
}

// describe names a value in an error.
func describe(v any) string {
	switch v := v.(type) {
	case nil:
		return "a missing value"
	case string:
		return fmt.Sprintf("%.60q", v)
	case decimal:
		return fmt.Sprintf("%.60s", v.text)
	case invalidUTF8:
		return "a text with invalid UTF-8"
	case bool, int, int64, float64:
		return fmt.Sprint(v)
	}
	return "a list, a map or a time"
}

// The characters that the parts of InfluxDB's line protocol need escaped.
var (
	escapeMeasurement = strings.NewReplacer(",", `\,`, " ", `\ `)
	escapeName        = strings.NewReplacer(",", `\,`, " ", `\ `, "=", `\=`)
	escapeString      = strings.NewReplacer(`"`, `\"`, `\`, `\\`)
)

// influxLine returns a point in InfluxDB's line protocol for a measurement, tags, fields and a
// time. No value can add a tag, a field or a line.
func influxLine(e *env, args []any) (any, error) {
	tags, okTags := args[1].(map[string]any)
	fields, okFields := args[2].(map[string]any)
	at, okTime := args[3].(time.Time)
	if !okTags || !okFields || !okTime {
		return nil, errors.New(`write influxLine("name", {tag: value}, {field: value}, time)`)
	}
	if !at.Equal(time.Unix(0, at.UnixNano())) {
		return nil, fmt.Errorf("influxLine: InfluxDB has no time in the year %d", at.Year())
	}
	// InfluxDB keeps one point for each time, and the times of messages have coarse steps. The ID
	// fills the lower digits, and is the same when the message is sent again.
	id := e.message.ID()
	switch number := binary.BigEndian.Uint64(id[8:]); {
	case at.Equal(e.Time):
		at = at.Add(time.Duration(number % (1 << session.ArrivalShift)))
	case at.Equal(e.Created) && at.Equal(at.Truncate(time.Millisecond)):
		at = at.Add(time.Duration(number % uint64(time.Millisecond)))
	}
	l := line{cost: &e.cost}
	l.name("", args[0], escapeMeasurement)
	if strings.HasPrefix(l.String(), "#") {
		return nil, errors.New("influxLine: a measurement that starts with # would be a comment")
	}
	for _, key := range slices.Sorted(maps.Keys(tags)) {
		if v := tags[key]; v != nil && v != "" {
			l.name(",", key, escapeName)
			l.name("=", v, escapeName)
		}
	}
	separator := " "
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if v := fields[key]; v != nil {
			l.name(separator, key, escapeName)
			l.field(v)
			separator = ","
		}
	}
	if separator == " " && l.err == nil {
		return nil, errors.New("influxLine: all fields are missing")
	}
	return l.String() + " " + strconv.FormatInt(at.UnixNano(), 10), l.err
}

// line is a line of InfluxDB that is being written.
type line struct {
	strings.Builder
	cost *cost
	err  error
}

func (l *line) name(separator string, v any, escape *strings.Replacer) {
	text, ok := Scalar(v)
	if !ok || text == "" || strings.ContainsAny(text, "\\\r\n\t\x00") || !utf8.ValidString(text) {
		l.err = fmt.Errorf("influxLine: %s cannot be a name or a tag", describe(v))
		return
	}
	l.write(separator, text, escape)
}

// field writes all numbers as floats, because InfluxDB refuses 21 in a field that has had 21.5.
func (l *line) field(v any) {
	n, isNumber := asNumber(v)
	text, isText := v.(string)
	switch truth, isBool := v.(bool); {
	case isNumber && fitsFloat(n):
		l.write("=", strconv.FormatFloat(nearest(n), 'f', -1, 64), escapeString)
	case isNumber:
		l.err = fmt.Errorf("influxLine: %s cannot be a field, which is a float; string() keeps all digits",
			describe(v))
	case isBool:
		l.write("=", strconv.FormatBool(truth), escapeString)
	case isText && !strings.ContainsAny(text, "\r\n") && utf8.ValidString(text):
		l.write(`="`, text, escapeString)
		l.WriteByte('"')
	default:
		l.err = fmt.Errorf("influxLine: %s cannot be a field", describe(v))
	}
}

// fitsFloat reports whether a float64 has all digits of a number before its point.
func fitsFloat(n any) bool {
	f := nearest(n)
	if !isFinite(f) || !isWide(n) {
		return isFinite(f)
	}
	order, err := compareNumbers(n, f)
	return err == nil && order == 0
}

func (l *line) write(separator, text string, escape *strings.Replacer) {
	if l.Len()+len(text) > maxJSON {
		l.err = errTooLarge
		return
	}
	text = escape.Replace(text)
	if err := l.cost.allocate(int64(len(separator) + len(text))); err != nil {
		l.err = err
		return
	}
	l.WriteString(separator)
	l.WriteString(text)
}

// Scalar returns a string, a number or a truth value as text.
func Scalar(v any) (text string, ok bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case bool, int, int64, float64, decimal:
		b, err := Text(v)
		return string(b), err == nil
	}
	return "", false
}
