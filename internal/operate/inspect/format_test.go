package inspect

import (
	"encoding/json"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/packets"
)

// The types without a sample have the fields of public types, whose names cannot change.
func TestFormat(t *testing.T) {
	source, err := os.ReadFile("call.go")
	require.NoError(t, err)
	letters, err := os.ReadFile("deadletters.go")
	require.NoError(t, err)
	source = append(source, letters...)
	var names []string
	for _, m := range regexp.MustCompile(`= \w+\(in, "(.*?)"`).FindAllSubmatch(source, -1) {
		names = append(names, string(m[1]))
	}
	formattest.Check(t, func(f *formattest.File) {
		f.Text("requests", requestPrefix+strings.Join(names, ", "))
		f.Text("requests of level 8", sendName)
		f.Text("requests of level 10", revokeName+", "+consumersName)
		f.Text("counted filters", inventory.CountedTable+" "+inventory.CountedKey+" "+string(inventory.EncodeCounted([]string{"a/#"})))
		f.Text("errors", strings.Join(slices.Sorted(maps.Keys(sentinels)), ", "))
		for _, sample := range []struct {
			name  string
			value any
		}{
			{"answer", answer[placement]{placement{"node", 1}, encodeError(&errs.Error{
				ReasonCode: packets.QuotaExceeded, Reason: "reason", Err: errs.ErrNoSession,
			})}},
			{"cursor", cursor{"list", "key", []Unanswered{{Node: "node", Reason: "reason"}}}},
			{"request for a part", partRequest[none]{}},
			{"part", part[none]{}},
			{"request for a client", clientRequest{}},
			{"request to disconnect", disconnectRequest{}},
			{"request to subscribe", subscriptionRequest{}},
			{"request to send", sendRequest{}},
			{"request to revoke", access.User{}},
			{"query for clients", sessionQuery{OnlyClients: true}},
			{"consumers", consumersAnswer{[]consumerSession{{}}, []string{"name"}}},
			{"poll", pollRequest{}},
			{"answer to a poll", pollAnswer{}},
			{"request for ranked clients", rankRequest{}},
			{"request for the load", loadRequest{}},
			{"load", nodeLoad{}},
			{"request for candidates", candidatesRequest{}},
			{"request to redirect", redirectRequest{Clients: []redirection{{}}}},
			{"inventory", inventory.Node{
				Listeners: []inventory.Listener{{Certificates: []inventory.Certificate{{}}}}, Bridges: []inventory.Bridge{{}},
				Topics: []metrics.TopicCount{{}},
			}},
			{"setting", inventory.Setting{}},
			{"what nodes have in common", common{[]string{"extension"}, map[string]string{"setting": digest("value")}}},
			{"sample", inventory.Sample{Nodes: []inventory.Counters{{Dropped: map[string]uint64{"reason": 1}}}}},
			{"history", monitor.History{Beginning: &monitor.Beginning{}, End: &monitor.End{}}},
			{"end with a refused subscription", monitor.End{Refused: []monitor.RefusedSubscription{{}}}},
		} {
			data, err := json.Marshal(sample.value)
			require.NoError(t, err)
			f.Text(sample.name, string(data))
		}
	})
}
