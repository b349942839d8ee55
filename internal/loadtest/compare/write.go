//go:build linux

package compare

import (
	"fmt"
	"html"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// median returns the median of a cell's figure, if there is one.
func (r Results) median(row Row, column, key string) (v float64, ok bool) {
	cell := r.Rows[row.ID][column]
	if cell == nil || len(cell.Values[key]) == 0 {
		return 0, false
	}
	values := slices.Sorted(slices.Values(cell.Values[key]))
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2, true
}

// best returns the broker with the best figure. The relay is no broker.
func (r Results) best(t Table, row Row, f Figure) (column string) {
	var best float64
	for _, c := range t.Columns {
		v, ok := r.median(row, c, f.Key)
		if ok && c != relay && (column == "" || v > best == f.More) {
			column, best = c, v
		}
	}
	return column
}

// number writes v with at least three digits, and commas between thousands.
func number(v float64) string {
	decimals := 0
	for limit := 99.95; math.Abs(v) < limit && decimals < 2; limit /= 10 {
		decimals++
	}
	s := strconv.FormatFloat(v, 'f', decimals, 64)
	for i := len(s) - 3; decimals == 0 && i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

func (f Figure) format(v float64) string { return strings.TrimSpace(number(v) + " " + f.Unit) }

func line(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

func heading(cells ...string) string {
	return line(cells...) + strings.Repeat("|---", len(cells)) + "|\n"
}

// cell returns the text of a figure in a table.
func (r Results) cell(t Table, row Row, f Figure, column string) string {
	v, ok := r.median(row, column, f.Key)
	switch {
	case ok && t.Rivals && column == r.best(t, row, f):
		return "**" + f.format(v) + "**"
	case ok:
		return f.format(v)
	case r.Rows[row.ID][column] != nil:
		return "failed"
	}
	return ""
}

// Markdown returns a table with its ratios, its setup, its failures and the rows that Shoal loses.
// It returns "" if no row was measured.
func (r Results) Markdown(t Table) string {
	last := t.Columns[len(t.Columns)-1]
	titles := append([]string{"Scenario", "Figure"}, t.Columns...)
	for _, column := range t.Ratios {
		titles = append(titles, last+" ÷ "+column)
	}
	var rows, losses, failures string
	var noise []float64
	for _, row := range t.Rows {
		if len(r.Rows[row.ID]) == 0 {
			continue
		}
		title := row.Title + " (`" + row.ID + "`)"
		for _, f := range row.Figures {
			cells := []string{title, f.Title}
			title = ""
			for _, column := range t.Columns {
				cells = append(cells, r.cell(t, row, f, column))
			}
			own, measured := r.median(row, last, f.Key)
			for _, column := range t.Ratios {
				ratio := ""
				if v, _ := r.median(row, column, f.Key); measured && v > 0 {
					ratio = number(own / v)
				}
				cells = append(cells, ratio)
			}
			rows += line(cells...)
			if best := r.best(t, row, f); t.Rivals && measured && best != last {
				losses += fmt.Sprintf("- %s: %s, behind %s\n", row.Title, f.Title, best)
			}
		}
		for _, column := range t.Columns {
			if cell := r.Rows[row.ID][column]; cell != nil {
				noise = append(noise, cell.Values[noiseKey]...)
				if cell.Failure != "" {
					failures += fmt.Sprintf("- %s, %s: %s\n", row.Title, column, cell.Failure)
				}
			}
		}
	}
	if rows == "" {
		return ""
	}
	s := r.Setup
	text := heading(
		titles...) + rows + fmt.Sprintf(
		"\n%s.\n%s.\nRuns for each median: %d. Messages were sent for %v.",
		s.Versions,
		s.Machine,
		s.Runs,
		s.Duration,
	)
	if slices.Sort(noise); len(noise) > 0 {
		text += fmt.Sprintf("\nOther processes used %.0f %% of the machine in the median run.",
			noise[len(noise)/2])
	}
	text += "\n"
	if losses != "" {
		text += "\nWhere Shoal loses:\n\n" + losses
	}
	if failures != "" {
		text += "\nRuns that failed:\n\n" + failures
	}
	return text
}

// Headline returns the first figure of a few rows of the brokers' table, for the README.
func (r Results) Headline(t Table) string {
	var rows string
	for _, row := range t.Rows {
		if slices.Contains([]string{"idle", "single", "batched"}, row.ID) &&
			len(r.Rows[row.ID]) > 0 {
			f := row.Figures[0]
			rows += line(row.Title+": "+f.Title, r.cell(t, row, f, shoal),
				r.cell(t, row, f, mosquitto), r.cell(t, row, f, mochi))
		}
	}
	if rows == "" {
		return ""
	}
	return heading("One node, QoS 1 ([method, and more figures](docs/performance.md))",
		shoal, mosquitto, mochi) + rows
}

// Chart returns an SVG image with a group of bars for each figure. Each group has its own scale.
func (r Results) Chart(t Table) string {
	const (
		groupsPerLine = 3
		groupWidth    = 330
		groupHeight   = 122
		nameWidth     = 70
		longestBar    = 170
		lineHeight    = 17
	)
	colours := map[string]string{
		relay:     "#d0d4da",
		mosquitto: "#8a929c",
		mochi:     "#8a929c",
		shoal:     "#0b6bcb",
	}
	var b strings.Builder
	groups := 0
	for _, row := range t.Rows {
		if len(r.Rows[row.ID]) == 0 {
			continue
		}
		for _, f := range row.Figures {
			x, y := 16+groups%groupsPerLine*groupWidth, 24+groups/groupsPerLine*groupHeight
			groups++
			better := "less"
			if f.More {
				better = "more"
			}
			fmt.Fprintf(&b, `<text x="%d" y="%d" font-weight="bold">%s</text>`+
				`<text x="%d" y="%d" fill="#555">%s; %s is better</text>`+"\n",
				x, y, html.EscapeString(row.Title), x, y+15, html.EscapeString(f.Title), better)
			greatest := math.SmallestNonzeroFloat64
			for _, column := range t.Columns {
				v, _ := r.median(row, column, f.Key)
				greatest = max(greatest, v)
			}
			y += 22
			for _, column := range t.Columns {
				if r.Rows[row.ID][column] == nil {
					continue
				}
				v, _ := r.median(row, column, f.Key)
				length := int(math.Ceil(longestBar * max(v, 0) / greatest))
				fmt.Fprintf(&b, `<text x="%d" y="%d">%s</text>`+
					`<rect x="%d" y="%d" width="%d" height="13" fill="%s"/><text x="%d" y="%d">%s</text>`+"\n",
					x, y+11, column, x+nameWidth, y, length, colours[column],
					x+nameWidth+length+5, y+11, strings.Trim(r.cell(t, row, f, column), "*"))
				y += lineHeight
			}
		}
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" `+
		`font-family="sans-serif" font-size="12">`+"\n"+
		`<rect width="100%%" height="100%%" fill="#fff"/>`+"\n%s</svg>\n",
		groupsPerLine*groupWidth, 10+(groups+groupsPerLine-1)/groupsPerLine*groupHeight, &b)
}

// ReplaceBlock replaces the text between the lines "<!-- mqttload NAME -->" and "<!-- end -->".
func ReplaceBlock(page, name, text string) (string, error) {
	begin := "<!-- mqttload " + name + " -->\n"
	at := regexp.MustCompile(`(?s)` + regexp.QuoteMeta(begin) + `(.*?)<!-- end -->`).
		FindStringSubmatchIndex(page)
	if at == nil {
		return "", fmt.Errorf("there is no block from %q to \"<!-- end -->\"", begin)
	}
	return page[:at[2]] + "\n" + text + "\n" + page[at[3]:], nil
}
