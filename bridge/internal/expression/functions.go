package expression

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/expr-lang/expr"
)

// functions are those that an expression has in addition to the library's.
var functions = []expr.Option{
	expr.Function(callJSON, func(args ...any) (any, error) { return envOf(args).parsed() }),
	expr.Function(callTurn, func(args ...any) (any, error) { return nil, envOf(args).cost.turn() }),
	expr.Function(callMeasure, func(args ...any) (any, error) {
		return args[1], envOf(args).cost.walk(args[1])
	}),
	expr.Function("fromUnix", func(args ...any) (any, error) { return fromUnix(args[0], 1e6) },
		new(func(any) time.Time)),
	expr.Function("fromUnixMilli", func(args ...any) (any, error) { return fromUnix(args[0], 1e3) },
		new(func(any) time.Time)),
	expr.Function("influxLine", influxLine, new(func(any, any, any, time.Time) string)),
}

func envOf(args []any) *env {
	e, _ := args[0].(*env) // see call
	return e
}

// fromUnix returns the time for a number of units since 1970, each of so many microseconds.
func fromUnix(v any, unit float64) (any, error) {
	const year10000 = 253402300800e6
	n, ok := number(v)
	if !ok || !(math.Abs(n*unit) < year10000) {
		return nil, fmt.Errorf("%s is no Unix time; use fromUnix for seconds, and fromUnixMilli for milliseconds", describe(v))
	}
	return time.UnixMicro(int64(math.Round(n * unit))).UTC(), nil
}

func number(v any) (float64, bool) {
	switch v := v.(type) {
	case int:
		return float64(v), true
	case int64:
		return float64(v), true
	case float64:
		return v, true
	}
	return 0, false
}

// describe names a value in an error.
func describe(v any) string {
	switch v.(type) {
	case nil:
		return "a missing value"
	case string:
		return fmt.Sprintf("%.60q", v)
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
func influxLine(args ...any) (any, error) {
	tags, okTags := args[1].(map[string]any)
	fields, okFields := args[2].(map[string]any)
	at, okTime := args[3].(time.Time)
	if !okTags || !okFields || !okTime {
		return nil, errors.New(`write influxLine("name", {tag: value}, {field: value}, time)`)
	}
	var l line
	if l.name("", args[0], escapeMeasurement); strings.HasPrefix(l.String(), "#") {
		return nil, errors.New("influxLine: a measurement that begins with # would be a comment")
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
	if separator == " " {
		return nil, errors.New("influxLine: all fields are missing")
	}
	return l.String() + " " + strconv.FormatInt(at.UnixNano(), 10), l.err
}

// line is a line of InfluxDB that is being written.
type line struct {
	strings.Builder
	err error
}

func (l *line) name(separator string, v any, escape *strings.Replacer) {
	text, ok := Scalar(v)
	if !ok || text == "" || strings.ContainsAny(text, "\\\r\n\t\x00") || !utf8.ValidString(text) {
		l.err = fmt.Errorf("influxLine: %s cannot be a name or a tag", describe(v))
		return
	}
	l.write(separator + escape.Replace(text))
}

// field writes all numbers as floats, because InfluxDB refuses 21 in a field that has had 21.5.
func (l *line) field(v any) {
	n, isNumber := number(v)
	text, isText := v.(string)
	switch truth, isBool := v.(bool); {
	case isNumber && !math.IsNaN(n) && !math.IsInf(n, 0):
		l.write("=" + strconv.FormatFloat(n, 'f', -1, 64))
	case isBool:
		l.write("=" + strconv.FormatBool(truth))
	case isText && !strings.ContainsAny(text, "\r\n") && utf8.ValidString(text):
		l.write(`="` + escapeString.Replace(text) + `"`)
	default:
		l.err = fmt.Errorf("influxLine: %s cannot be a field", describe(v))
	}
}

func (l *line) write(text string) {
	if l.Len()+len(text) > maxJSON {
		l.err = errTooLarge
		return
	}
	l.WriteString(text)
}

// Scalar returns a string, a number or a truth value as text.
func Scalar(v any) (text string, ok bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case bool, int, int64, float64:
		b, err := Text(v)
		return string(b), err == nil
	}
	return "", false
}
