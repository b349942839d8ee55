package expression_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/expression"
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
