package admin_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/admin"
)

func TestDropsThatRaiseAnAlertBeginAtZero(t *testing.T) {
	alerts, err := os.ReadFile("../examples/deploy/monitoring/alerts.yml")
	require.NoError(t, err)
	rules := regexp.MustCompile(`shoal_messages_dropped_total{reason=~?"(.*?)"`).
		FindAllStringSubmatch(string(alerts), -1)
	require.NotEmpty(t, rules)
	b := broker(t)
	f := newFace(t, admin.Config{Broker: b})
	for _, rule := range rules {
		for reason := range strings.SplitSeq(rule[1], "|") {
			f.ok("GET /metrics", "", `shoal_messages_dropped_total{reason="`+reason+`"} 0`)
		}
	}
	require.Empty(t, b.Metrics().Dropped)
}
