package rules

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		r := spec.Rule{
			Name: "name", Filters: []string{"a/#"}, If: "true", Disabled: true,
			Actions: []spec.Action{{Topic: "b", Payload: "1", Bridge: "c", QoS: new(1), Retain: true}},
		}
		formattest.Full(t, &r, "Rule.Version")
		formattest.Full(t, &r.Actions[0])
		f.Text("record of a rule", string(encode(r)))
		answer, err := json.Marshal(report{Node: "n", Queued: 1, Rules: map[string]ruleReport{
			"name": {2, spec.Counters{
				Matched: 3, Passed: 4, Failed: 5, LastError: "e", LastErrorTopic: "t",
				LastErrorAt: time.Unix(6, 0).UTC(),
			}},
		}})
		require.NoError(t, err)
		f.Text("answer on "+statusTopic, string(answer))
	})
}
