package expression_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/expr-lang/expr"
	"github.com/expr-lang/expr/builtin"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/expression"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/parsertest"
	"github.com/shoalmq/shoal/packets"
)

func evaluate(source, payload string) (string, error) {
	p, err := expression.Compile(source)
	if err != nil {
		return "", err
	}
	var in expression.Input
	in.Set(&shoal.Message{
		TopicName: "a/b/c", Payload: []byte(payload), Publisher: "dev", QoS: 1,
		Properties: packets.Properties{UserProperties: []packets.UserProperty{
			{Key: "unit", Value: "C"}, {Key: "x", Value: "1"}, {Key: "x", Value: "2"},
		}},
	})
	v, err := in.Value(p)
	if err != nil {
		return "", err
	}
	text, err := expression.Text(v)
	return string(text), err
}

func TestValues(t *testing.T) {
	for _, tc := range []struct{ source, payload, want string }{
		{`[topic, levels[1], levels[-1], client, qos, retain]`, ``, `["a/b/c","b","c","dev",1,false]`},
		{`properties.user`, ``, `{"unit":"C","x":["1","2"]}`},
		{`json.n`, `{"n": 1234567}`, `1234567`},
		{`json.n * 1000.0`, `{"n": 1234567.5}`, `1234567500`},
		{`json.n % 2 == 1 && json.n in [1, 3]`, `{"n": 3}`, `true`},
		{`json.a?.b ?? 7`, `{}`, `7`},
		{`json > 3`, ` 3.5 `, `true`},
		{`{text: json.t}`, `{"t": "<é>"}`, `{"text":"<é>"}`},
		{`payload startsWith "{" && json.on`, `not JSON`, `false`},
		{`map(filter(json, .v > 1), .v * 2)`, `[{"v": 1}, {"v": 2}]`, `[4]`},
		{`sum(json, # + 1) + count(json, # > 1) + max(json) + reduce(json, #acc + #)`, `[1, 2]`, `11`},
		{`payload`, "\xff\x00", "\xff\x00"},
		{`fromUnixMilli(json)`, `1700000000123`, `2023-11-14T22:13:20.123Z`},
		{
			`influxLine("m 1", {dev: json.d, none: nil}, {v: json.v, s: json.s}, fromUnix(2))`,
			`{"d": "a b,c=d", "v": 21, "s": "\\\" x=1"}`,
			`m\ 1,dev=a\ b\,c\=d s="\\\" x=1",v=21 2000000000`,
		},
	} {
		got, err := evaluate(tc.source, tc.payload)
		require.NoError(t, err, tc.source)
		require.Equal(t, tc.want, got, tc.source)
	}
}

func TestErrorsAndLimits(t *testing.T) {
	list := "[" + strings.Repeat("1,", 3000) + "1]"
	const doubled = `reduce(1..60, [#acc, #acc], 1)`
	for _, tc := range []struct{ source, payload, want string }{
		{`temperature > 3`, ``, `the names are topic`},
		{`payload.temperature`, ``, `json.NAME`},
		{`1 +`, ``, `at character`},
		{`$env.json`, ``, `not available`},
		{`topic matches payload`, ``, `in quotes`},
		{`json.a > 3`, `{}`, `a field is missing`},
		{`json.a`, `{"a": 1} x`, `not JSON`},
		{`json.a`, ``, `not JSON`},
		{`json`, strings.Repeat("[", 100_000), `not JSON`},
		{`json`, strings.Repeat(" ", 5<<20), `reads at most`},
		{`[json, fromJSON(payload)]`, strings.Repeat(" ", 3<<20) + "1", `together read at most`},
		{`fromUnix(json)`, `1700000000123000`, `no Unix time`},
		{`influxLine("m", {d: json}, {v: 1}, time)`, `"x\nother v=1"`, `cannot be a name`},
		{`influxLine("m", {d: json}, {v: 1}, time)`, `"x\\"`, `cannot be a name`},
		{`let j = json; all(j, all(j, all(j, # > 0)))`, list, `the loops of the expression`},
		{`let j = json; sum(j, sum(j, count(j, # > 0)))`, list, `the loops of the`},
		{`1..json`, `2000000000`, `memory budget`},
		{`repeat(payload, 900000)`, list, `memory budget`},
		{doubled, ``, `too large`},
		{`string(` + doubled + `)`, ``, `too large`},
		{doubled + ` == ` + doubled, ``, `too large`},
		{strings.Repeat("1+", 3000) + "1", ``, `nodes`},
	} {
		_, err := evaluate(tc.source, tc.payload)
		require.ErrorContains(t, err, tc.want, "%.80s", tc.source)
	}
	_, err := expression.CompileCondition(`topic`)
	require.ErrorContains(t, err, "true or false")
}

const sim = `89490200001234567891`

// Each result is the same with an int of 32 bits.
func TestValuesAreExact(t *testing.T) {
	for _, tc := range []struct{ source, payload, want string }{
		{`json.v`, `{"v":` + sim + `}`, sim},
		{`json.v`, "\ufeff" + `{"v":1}`, `1`},
		{`fromJSON(payload).v`, "\ufeff" + `{"v":` + sim + `}`, sim},
		{`json`, `[` + sim + `,0.12345678901234567891,1e400,1e-400,1.50,1e3]`, `[` + sim + `,0.12345678901234567891,1e400,1e-400,1.5,1000]`},
		{`json`, `9007199254740993.0`, `9007199254740993`},
		{`[string(json), toJSON(json), type(json)]`, sim, `["` + sim + `","` + sim + `","int"]`},
		{`[int(payload), float(payload), int(json), round(json), -abs(-json)]`, sim, `[` + strings.Repeat(sim+",", 4) + `-` + sim + `]`},
		{`[json + 1, json - json, json * 2, json % 10, json / 10]`, sim, `[89490200001234567892,0,178980400002469135782,1,8949020000123456789.1]`},
		{`[json > 0, json == json + 1, json + 1 > json, json == int("` + sim + `")]`, sim, `[true,false,true,true]`},
		{`[json[0] == json[1], json[0] in json[1:], json[:1] == json[1:]]`, `[9007199254740993, 9007199254740992.0]`, `[false,false,false]`},
		{`[max(json), min(json), sum(json), mean(json), median(json)]`, `[9007199254740995, 9007199254740993]`, `[9007199254740995,9007199254740993,18014398509481988,9007199254740994,9007199254740994]`},
		{`[sort(json), sortBy(json, -#), sort(json, "desc")[0]]`, `[` + sim + `,1.5]`, `[[1.5,` + sim + `],[` + sim + `,1.5],` + sim + `]`},
		{`int(1e30)`, ``, `1` + strings.Repeat("0", 30)},
		{`[int(2.7), int(-2.7), int("42"), ceil(json), floor(json), round(json)]`, `-2.50000000000000000001`, `[2,-2,42,-2,-3,-3]`},
		{`json + 1`, `9223372036854775807`, `9223372036854775808`},
		{`[json * json, json + json, -json - 2]`, `2147483647`, `[4611686014132420609,4294967294,-2147483649]`},
		{`int(json / 1000)`, `1700000000123456999`, `1700000000123456`},
		{`[json / 3, json % 1000, json in 1..3]`, `1700000000123`, `[566666666707.6666,123,false]`},
		{`[3 ** 40, 2 ** 0.5 > 1.4, 2 ^ -1]`, ``, `[12157665459056928801,true,0.5]`},
		{`[bitshl(1, 64), bitand(json, 255), bitshr(json, 32), bitnot(json)]`, `4294967551`, `[18446744073709551616,255,1,-4294967552]`},
		{`[json > 31.3, json == 31.333846775201351, max(json, 1), json * 2]`, `31.333846775201351`, `[true,true,31.333846775201351,62.667693550402702]`},
		{`fromUnix(json).UnixMilli() + 1`, `1700000000`, `1700000000001`},
		{`fromUnix(json)`, `1700000000.123456789`, `2023-11-14T22:13:20.123456789Z`},
		{`fromUnix(json) + duration("1ms") * json`, `1700000000`, `2023-12-04T14:26:40Z`},
		{`fromUnix(json).In(timezone("Europe/Berlin")).Format("15:04")`, `1700000000`, `23:13`},
		{`date(payload, "2006-01-02 15:04", "Asia/Tokyo").UTC()`, `2024-01-02 09:00`, `2024-01-02T00:00:00Z`},
		{`[10 < json.v < 20, 1 < json.v + 1 <= 3 < 4]`, `{"v": 15}`, `[true,false]`},
		{`count(json, 1 < sum(#, # * 2) < 9)`, `[[1], [5]]`, `1`},
		{`[json.v, json.ok]`, "{\"v\": 1, \"unit\": \"\xb0C\", \"ok\": \"\\ud83d\\ude00\"}", `[1,"😀"]`},
		{`json`, `"\ufffd \\ud800"`, "\ufffd \\ud800"},
	} {
		got, err := evaluate(tc.source, tc.payload)
		if assert.NoError(t, err, tc.source) {
			assert.Equal(t, tc.want, got, tc.source)
		}
	}
}

func TestWhatCannotBeExactIsAnError(t *testing.T) {
	for _, tc := range []struct{ source, payload, want string }{
		{`json / 7`, sim, `cannot be exact`},
		{`json ** 1.5`, sim, `cannot be exact`},
		{`json + 1`, `1e999999999`, `too large`},
		{`json * json`, `1e300`, `too large`},
		{`1 / json`, `0`, `division by zero`},
		{`1 % json`, `0`, `division by zero`},
		{`int(float(payload))`, `NaN`, `too large`},
		{`int(payload)`, `1.5`, `no whole number`},
		{`duration("1h") * json`, `9000000`, `too large`},
		{`json == ` + sim, ``, `int("`},
		{`influxLine("m", {}, {v: json}, time)`, sim, `cannot be a field`},
		{`influxLine("m", {}, {v: 1}, fromUnix(json))`, `17000000000`, `InfluxDB`},
		{`fromUnix(json)`, `1700000000123`, `no Unix time`},
		{`fromUnixMilli(json)`, `1700000000`, `no Unix time`},
		{`fromUnixMilli(json)`, `1700000000123456`, `no Unix time`},
		{`json.d`, "{\"d\": \"a\xff\"}", `invalid UTF-8`},
		{`{d: string(json.d)}`, `{"d": "a\ud800"}`, `invalid UTF-8`},
		{`json`, "{\"\xff\": 1}", `invalid UTF-8`},
		{`keys(json)`, "{\"\xff\": 1}", `invalid UTF-8`},
		{`{text: payload}`, "\xff", `invalid UTF-8`},
		{`toJSON(payload)`, "\xff", `invalid UTF-8`},
		{`upper(payload)`, "\xff", `invalid UTF-8`},
		{`json.probe.celsius ?? 0`, `{}`, `?.`},
		{`json.list[0]`, `{}`, `?.`},
	} {
		_, err := evaluate(tc.source, tc.payload)
		assert.ErrorContains(t, err, tc.want, tc.source)
	}
}

// No function allocates much more than the limits allow, whatever the payload is.
func TestMemoryOfEachFunction(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	synctest.Test(t, memoryOfEachFunction) // so that no loop is too slow first
}

func memoryOfEachFunction(t *testing.T) {
	const most = 48 << 20
	commas := strings.Repeat(",", 9<<20)
	list := "[" + strings.Repeat("1,", 20_000) + "1]"
	fields := make([]string, 5000)
	for i := range fields {
		fields[i] = fmt.Sprintf(`"%d":1`, i)
	}
	object := "{" + strings.Join(fields, ",") + "}"
	deep := strings.Repeat("[", 9000) + list + strings.Repeat("]", 9000)
	for source, payload := range map[string]string{
		`split(payload, ",")[1]`: commas, `splitAfter(payload, ",")`: commas, `split(payload, "")`: commas,
		`upper(payload)`: commas, `lower(payload)`: commas, `payload + "x"`: commas,
		`replace(payload, ",", ";")`: commas, `join([payload, ""], "x")`: commas, `toBase64(payload)`: commas,
		`fromBase64(payload + payload)`: commas, `toJSON(payload)`: commas, `string([payload])`: commas,
		`date(payload)`: commas, `duration(payload)`: commas, `timezone(payload)`: commas,
		`int(payload)`: commas, `float(payload)`: commas, `trim(payload, payload)`: commas,
		`time.Format(payload)`: commas, `fromJSON(payload)`: commas, `repeat(payload, 2)`: commas,
		`{a: payload}`: strings.Repeat("\x01", 6<<20), `toJSON(json)`: deep, `-json..json`: "9000000000000000000",
	} {
		before := alone.Allocated(t)
		_, err := evaluate(source, payload)
		after := alone.Allocated(t)
		if assert.Error(t, err, source) {
			assert.Less(t, len(err.Error()), 500, source)
		}
		assert.Less(t, after-before, int64(most), source)
	}
	// The repeat leaves space for 200,000 more bytes and elements.
	const loop = `let used = repeat("123456789", 910000); count(1..100, %s != nil)`
	for call, payload := range map[string]string{
		`keys(json)`: object, `values(json)`: object, `toPairs(json)`: object, `merge(json, json)`: object,
		`fromJSON(payload)`: list, `reverse(json)`: list, `sort(json)`: list, `concat(json)`: list,
		`flatten(json)`: deep, `median(json)`: list, `map(json, 1)`: list, `filter(json, true)`: list,
		`groupBy(json, 1)`: list, `sortBy(json, 1)`: list, `upper(payload)`: list,
		`fromPairs(json)`:                 "[" + strings.Repeat("[1,1],", 5000) + "[1,1]]",
		`influxLine("m", {}, json, time)`: object,
	} {
		_, err := evaluate(fmt.Sprintf(loop, call), payload)
		require.ErrorContains(t, err, "memory budget", call)
	}
	got, err := evaluate(`split(payload, ",", 3)[1] + split(payload, ";")[0][:1]`, "a,b"+commas)
	require.NoError(t, err)
	require.Equal(t, "ba", got)
}

// A function that a new version of the library adds must get its limit before it can be used.
func TestAllFunctionsOfTheLibraryAreKnown(t *testing.T) {
	for _, name := range builtin.Names {
		_, err := expression.Compile(name + "()")
		unknown := err != nil && strings.Contains(err.Error(), "unknown name")
		require.Equal(t, name == "uniq", unknown, name)
	}
}

// With ordinary values, the functions and operators that are replaced do what the library's do.
func TestSameResultsAsTheLibrary(t *testing.T) {
	const payload = `{"i": 7, "f": -2.5, "s": "a,b", "l": [3, 1.5, 2], "m": {"k": 1}, "e": []}`
	env := map[string]any{"json": map[string]any{
		"i": 7, "f": -2.5, "s": "a,b", "l": []any{3, 1.5, 2}, "m": map[string]any{"k": 1}, "e": []any{},
	}}
	for _, source := range []string{
		`json.i + 1, json.i - json.f, json.i * json.f, json.i / 2, json.i % 4, -json.i % 4, json.i ** 2, 0.1 + 0.2`,
		`type(json.i + 1), type(json.i / 7), type(json.f * 2), type(round(json.i)), type(float(json.i)), type(json.s)`,
		`json.i < 7, json.i <= 7, json.f > -3, json.s >= "a", json.i == 7.0, json.l == [3, 1.5, 2], json.m != {k: 1}`,
		`json.i in 1..7, json.f in -3..0, 2.0 in 1..3, json.s in 1..3, "k" in json.m, 2 in json.l, json.i not in [7], 1 in json.x`,
		`json.x == nil, json.x != 1, json.s == 1, json.m.k == json.m?.k, 1..3 == [1, 2, 3], 3..1, json.s in ["a,b"]`,
		`abs(json.f), abs(-json.i), ceil(json.f), floor(json.f), round(json.f), int(json.f), float("1.5"), int("-3"), log2(8)`,
		`max(json.l), min(json.l, 9), max(json.e), mean(json.l), mean(json.e), median(json.l), median(1..4), median(json.e)`,
		`sum(json.l), sum(json.l, # * 2), sum(json.e), sum(1..4), json.l | sum(), max(json.s), reduce(json.l, #acc + #index)`,
		`sort(json.l), sort(["b", "a"]), sort(json.l, "desc"), sortBy(json.l, -#), sortBy(json.l, #, "desc")`,
		`flatten([json.l, [[1]], "x"]), reverse(json.l), concat(json.l, 1..2), keys(json.m), values(json.m), toPairs(json.m)`,
		`split(json.s, ","), splitAfter(json.s, ",", 2), replace(json.s, ",", "--"), replace(json.s, "", "-", 2), repeat(json.s, 2)`,
		`join(split(json.s, ","), "/"), join(["a"]), upper(json.s), lower("A"), trim(" a "), trim(json.s, "a"), json.s + "c"`,
		`toBase64(json.s), fromBase64("YQ=="), toJSON(json.l), fromJSON("[1.5]"), string(json.l), string(json.f), fromPairs([["a", 1]]).a`,
		`bitand(json.i, 5), bitor(json.i, 8), bitxor(json.i, 1), bitnand(json.i, 1), bitshl(json.i, 2), bitshr(-json.i, 1), bitushr(json.i, 1), bitnot(json.i)`,
		`date("2024-01-02") + duration("1h") * json.i, (date("2024-01-02") - date("2024-01-01")).Hours(), duration("1s") * 1.5, int(duration("1s"))`,
		`date("2024-01-02") < now(), duration("1s") < duration("2s"), duration("1s") + duration("2s"), json.s[0] + 1, json.s[1:json.i - 5]`,
	} {
		source = "[" + source + "]"
		want, err := expr.Eval(source, env)
		require.NoError(t, err, source)
		text, err := expression.Text(want)
		require.NoError(t, err, source)
		got, err := evaluate(source, payload)
		if assert.NoError(t, err, source) {
			assert.Equal(t, string(text), got, source)
		}
	}
}

func BenchmarkReading(b *testing.B) {
	value, err := expression.Compile(`json.value`)
	require.NoError(b, err)
	condition, err := expression.CompileCondition(`json.value * 1.8 + 32 > 30`)
	require.NoError(b, err)
	m := &shoal.Message{TopicName: "a/b", Payload: []byte(`{"value": 21.5, "unit": "C", "ts": 1700000000123}`)}
	var in expression.Input
	b.ReportAllocs()
	for b.Loop() {
		in.Set(m)
		_, _ = in.Value(value)
		_, _ = in.Holds(condition)
	}
}

func FuzzCompile(f *testing.F) {
	for _, seed := range []string{
		`(json.a?.b ?: 1) < qos + 2 < 7 && topic matches "^a.{1,9}" ? levels[1:] : [1, 2]`,
		`let n = len(payload); map(filter(1..n, # % 2 in [0, 1]), {v: # ** 2}) | toJSON()`,
		`if retain { upper(client) + "x" } else { repeat("ab", 3) ?? date("2024-01-02") }`,
	} {
		f.Add([]byte(seed))
	}
	limits := parsertest.Limits{Fixed: 8 << 20, PerByte: 2000, Variants: 50}
	f.Fuzz(func(t *testing.T, source []byte) {
		limits.Check(t, source, func(source []byte) { _, _ = expression.Compile(string(source)) })
	})
}
