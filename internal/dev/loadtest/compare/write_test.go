//go:build integration && linux

package compare

import (
	"cmp"
	"encoding/xml"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

func cpu(values ...float64) *Result {
	return &Result{Values: map[string][]float64{perMessage.Key: values}}
}

func example() (Table, Results) {
	table := Comparison()[0]
	for i := range table.Rows {
		table.Rows[i].Figures = table.Rows[i].Figures[:1] // the results below have no throughput
	}
	return table, Results{Rows: map[string]map[string]*Result{
		"single":  {relay: cpu(1), mosquitto: cpu(2), shoal: cpu(3.3, 3, 2.9)},
		"batched": {mosquitto: cpu(2000), mochi: {Failure: "7 messages lost"}, shoal: cpu(19, 21)},
	}}
}

func TestTableHasMediansRatiosAndLosses(t *testing.T) {
	table, results := example()
	text := results.Markdown(table)
	require.Contains(t, text, "| 1.00 µs | **2.00 µs** |  | 3.00 µs ±10 % | 1.50 |\n")
	require.Contains(t, text, "|  | 2,000 µs | failed | **20.0 µs** ±5 % | 0.01 |\n")
	require.Contains(t, text,
		"loses:\n\n- 100 pairs, one message at a time: CPU per message, behind mosquitto\n\n")
	require.Contains(t, text, "- 100 pairs, batched, mochi: 7 messages lost\n")
	require.Contains(t, text, "Runs for each median: 1 to 3.")
	require.NotContains(t, text, "idle")
	require.NotContains(t, text, flashMQ)
	require.NoError(t, results.ShoalFailures([]Table{table}))
}

func TestManualLeavesOutTheSetupAndUnsteadyFigures(t *testing.T) {
	table, results := example()
	results.Rows["batched"][shoal] = cpu(19, 20, 60)
	text := results.Manual(table)
	require.Contains(t, text, "`single`")
	require.NotContains(t, text, "`batched`")
	require.NotContains(t, text, "Runs for each median")
	require.Contains(t, results.Markdown(table), "±200 %")
}

func TestNobodyWinsWithinTheSpread(t *testing.T) {
	table, results := example()
	results.Rows = map[string]map[string]*Result{"single": {
		mosquitto: cpu(36, 40, 44), mochi: cpu(70), earlier: cpu(1), shoal: cpu(44, 46, 50),
	}}
	text := results.Markdown(table)
	require.Contains(t, text,
		"| 40.0 µs ±10 % | 70.0 µs | 1.00 µs | 46.0 µs ±9 % | ≈ 1.15 | 46.0 |\n")
	require.NotContains(t, text, "loses")
	require.NotContains(t, results.Headline(table), "**")
}

func TestSpreadLeavesOutExtremesOnlyOfManyRuns(t *testing.T) {
	row := Row{Figures: []Figure{perMessage}}
	runs := []float64{100, 150, 95, 105, 100, 100, 100}
	require.Equal(t, summary{100, 0.5}, summarise(runs))
	require.False(t, isSteady(row, map[string]*Result{shoal: cpu(runs...)}))
	runs = append(runs, 100)
	require.Equal(t, summary{100, 0.05}, summarise(runs))
	require.True(t, isSteady(row,
		map[string]*Result{shoal: cpu(runs...), mochi: {Failure: "lost"}}))
}

func TestEachScenarioHasItsFiguresInOneTable(t *testing.T) {
	seen := make(map[Cell]string)
	for _, table := range append(Comparison(), Growth()...) {
		for _, row := range table.Rows {
			for _, cell := range row.Cells {
				cell.Column = ""
				cell.Transport = cmp.Or(cell.Transport, "tcp")
				if !table.Relative {
					require.Empty(t, seen[cell], "%s repeats it", row.ID)
					seen[cell] = row.ID
				}
			}
		}
	}
}

func TestOtherTablesReferToAFigureByARatio(t *testing.T) {
	results := Results{Rows: map[string]map[string]*Result{
		"batched": {shoal: cpu(2)}, "persistent": {shoal: cpu(7)},
		"nodes-batched": {"1": cpu(2), "3": cpu(5)},
	}}
	require.Contains(t, results.Markdown(persistentTable()), "| 7.00 µs | 3.50 × `batched` |\n")
	require.Contains(t, results.Markdown(Growth()[1]), "| CPU per message | 2.50 |\n")
}

func TestCellsThatRunTogetherAreDividedRunByRun(t *testing.T) {
	table := Regression()[0]
	row := table.Rows[1]
	cells := map[string]*Result{earlier: cpu(10, 20, 40), shoal: cpu(11, 21.6, 44.4)}
	results := Results{Rows: map[string]map[string]*Result{row.ID: cells}}
	require.Contains(t, results.Markdown(table), "| CPU per message | 1.10 ±2 % |\n")
	require.True(t, isSteady(row, cells))

	cells[shoal] = cpu(11, 20, 44.4)
	require.False(t, isSteady(row, cells))

	cells[earlier] = &Result{Failure: "7 messages lost"}
	require.Contains(t, results.Markdown(table), "| CPU per message |  |\n")
	require.Contains(t, results.Markdown(table), "earlier Shoal: 7 messages lost\n")
}

func TestOneFailedRunVoidsItsCell(t *testing.T) {
	table, results := example()
	results.Rows["single"][shoal].add([]Figure{perMessage}, nil, errors.New("out of order"))
	require.Contains(t, results.Markdown(table), "| 2.00 µs |  | failed |  |\n")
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
	require.Equal(t, []string{"52", "104", "155", "170", "0", "2"}, widths)
}

func TestReplaceBlock(t *testing.T) {
	const other = "<!-- mqttload b -->\nkept\n<!-- end -->\n"
	page, err := ReplaceBlock("<!-- mqttload a -->\nold\n<!-- end -->\n"+other, "a", "$1\n")
	require.NoError(t, err)
	require.Equal(t, "<!-- mqttload a -->\n\n$1\n\n<!-- end -->\n"+other, page)
	_, err = ReplaceBlock(other, "a", "")
	require.Error(t, err)
}

func TestCeilingFollowsFromTheUpperEndOfTheSpread(t *testing.T) {
	cell := func(f Figure, runs ...float64) map[string]*Result {
		return map[string]*Result{shoal: {Values: map[string][]float64{busiest(f).Key: runs}}}
	}
	r := Results{Rows: map[string]map[string]*Result{"cluster-connect": cell(perConnection, 70, 80, 90)}}
	require.Empty(t, r.Ceiling())
	r.Rows["cluster-persistent"] = cell(perMessage, 6.3)
	require.Contains(t, r.Ceiling(), "`cluster-connect` | 11,000 |")
	require.Contains(t, r.Ceiling(), "`cluster-persistent` | 150,000 |")
}
