//go:build linux

package compare

import (
	"encoding/xml"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

func example() (Table, Results) {
	cpu := func(values ...float64) *Result {
		return &Result{Values: map[string][]float64{perMessage.Key: values}}
	}
	return Comparison()[0], Results{Rows: map[string]map[string]*Result{
		"single":  {relay: cpu(1), mosquitto: cpu(2), shoal: cpu(90, 3, 1)},
		"batched": {mosquitto: cpu(2000), mochi: {Failure: "7 messages lost"}, shoal: cpu(10, 30)},
	}}
}

func TestTableHasMediansRatiosAndLosses(t *testing.T) {
	table, results := example()
	text := results.Markdown(table)
	require.Contains(t, text, "| 1.00 µs | **2.00 µs** |  | 3.00 µs | 3.00 | 1.50 |  |\n")
	require.Contains(t, text, "|  | 2,000 µs | failed | **20.0 µs** |  | 0.01 |  |\n")
	require.Contains(t, text,
		"loses:\n\n- 100 pairs, one message at a time: CPU per message, behind mosquitto\n\n")
	require.Contains(t, text, "- 100 pairs, batched, mochi: 7 messages lost\n")
	require.NotContains(t, text, "idle")
	require.NoError(t, results.ShoalFailures([]Table{table}))
}

func TestOneFailedRunVoidsItsCell(t *testing.T) {
	table, results := example()
	results.Rows["single"][shoal].add([]Figure{perMessage}, nil, errors.New("out of order"))
	require.Contains(t, results.Markdown(table), "| **2.00 µs** |  | failed |  |  |  |\n")
	require.ErrorContains(t, results.ShoalFailures([]Table{table}), "single, Shoal: out of order")
}

func TestChartHasABarForEachCell(t *testing.T) {
	table, results := example()
	var chart struct {
		Bars []struct {
			Width string `xml:"width,attr"`
		} `xml:"rect"`
	}
	require.NoError(t, xml.Unmarshal([]byte(results.Chart(table)), &chart))
	var widths []string
	for _, bar := range chart.Bars[1:] { // the first is the background
		widths = append(widths, bar.Width)
	}
	require.Equal(t, []string{"57", "114", "170", "170", "0", "2"}, widths)
}

func TestReplaceBlock(t *testing.T) {
	const other = "<!-- mqttload b -->\nkept\n<!-- end -->\n"
	page, err := ReplaceBlock("<!-- mqttload a -->\nold\n<!-- end -->\n"+other, "a", "$1\n")
	require.NoError(t, err)
	require.Equal(t, "<!-- mqttload a -->\n\n$1\n\n<!-- end -->\n"+other, page)
	_, err = ReplaceBlock(other, "a", "")
	require.Error(t, err)
}
