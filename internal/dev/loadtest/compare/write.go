//go:build linux

package compare

import (
	"cmp"
	"fmt"
	"html"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// summary returns the summary of a figure in a cell, if it has one.
func (r Results) summary(row, column string, f Figure) (s summary, ok bool) {
	runs := r.Rows[row][column].runs(f)
	if len(runs) == 0 {
		return s, false
	}
	return summarise(runs), true
}

// ratio returns the figure of one cell divided by that of another, or "" if one has none.
func (r Results) ratio(f Figure, row, column, byRow, byColumn string) string {
	s, ok := r.summary(row, column, f)
	if by, has := r.summary(byRow, byColumn, f); ok && has {
		return s.ratio(by)
	}
	return ""
}

// rivals returns the other brokers that have a figure, and those of them that are better and worse
// than a column by more than the spreads. Neither the relay nor an earlier Shoal is a rival.
func (r Results) rivals(t Table, row Row, f Figure, column string) (all, better, worse []string) {
	own, ok := r.summary(row.ID, column, f)
	if !ok || !t.Rivals || column == relay || column == earlier {
		return nil, nil, nil
	}
	for _, c := range t.Columns {
		s, ok := r.summary(row.ID, c, f)
		if !ok || c == relay || c == earlier || c == column {
			continue
		}
		all = append(all, c)
		if s.beats(own, f) {
			better = append(better, c)
		} else if own.beats(s, f) {
			worse = append(worse, c)
		}
	}
	return all, better, worse
}

// measured returns those of the columns that have a cell in a row of the table.
func (r Results) measured(t Table, columns ...string) []string {
	return slices.DeleteFunc(slices.Clone(columns), func(column string) bool {
		return !slices.ContainsFunc(t.Rows, func(row Row) bool {
			return r.Rows[row.ID][column] != nil
		})
	})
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

// cell returns the text of a figure in a table. It is bold if it beats all rivals.
func (r Results) cell(t Table, row Row, f Figure, column string) string {
	s, ok := r.summary(row.ID, column, f)
	all, _, worse := r.rivals(t, row, f, column)
	switch {
	case ok && row.Together:
		cells := r.Rows[row.ID]
		if ratio, ok := divide(cells[column].runs(f), cells[t.Columns[0]].runs(f)); ok {
			return number(ratio.median) + ratio.plusMinus()
		}
	case ok && t.Relative:
		return r.ratio(f, row.ID, column, row.ID, t.Columns[0])
	case len(all) > 0 && len(worse) == len(all):
		return "**" + f.format(s.median) + "**" + s.plusMinus()
	case ok:
		return f.format(s.median) + s.plusMinus()
	case r.Rows[row.ID][column] != nil:
		return "failed"
	}
	return ""
}

// Markdown returns a table with its ratios, its setup, its failures and the rows that Shoal loses.
// It returns "" if no row was measured.
func (r Results) Markdown(t Table) string {
	if len(r.measured(t, t.Columns...)) == 0 {
		return ""
	}
	return r.figures(t) + "\n" + r.Conditions(t) + r.remarks(t)
}

// Manual is Markdown for the manual, which describes the setup once for all tables. It leaves out
// the unsteady figures, but still lists a loss in one of them.
func (r Results) Manual(t Table) string { return r.figures(r.WithoutUnsteady(t)) + r.remarks(t) }

// WithoutUnsteady returns t without the figures in which Shoal has a spread of 100 % or more.
func (r Results) WithoutUnsteady(t Table) Table {
	t.Rows = slices.Clone(t.Rows)
	for i, row := range t.Rows {
		isUnsteady := func(f Figure) bool {
			s, _ := r.summary(row.ID, shoal, f)
			return s.spread >= 1
		}
		t.Rows[i].Figures = slices.DeleteFunc(slices.Clone(row.Figures), isUnsteady)
	}
	return t
}

// figures returns a table with its ratios.
func (r Results) figures(t Table) string {
	columns, ratios := r.measured(t, t.Columns...), r.measured(t, t.Ratios...)
	titles := []string{"Scenario", "Figure"}
	if t.Relative {
		columns = r.measured(t, t.Columns[1:]...)
		for _, column := range columns {
			titles = append(titles, column+" ÷ "+t.Columns[0])
		}
	} else {
		titles = append(titles, columns...)
	}
	for _, column := range ratios {
		titles = append(titles, shoal+" ÷ "+column)
	}
	hasBase := slices.ContainsFunc(t.Rows, func(row Row) bool { return row.Base != "" })
	if hasBase {
		titles = append(titles, shoal+" ÷ its other row")
	}
	text := heading(titles...)
	for _, row := range t.Rows {
		if len(r.Rows[row.ID]) == 0 {
			continue
		}
		title := row.Title + " (`" + row.ID + "`)"
		for _, f := range row.Figures {
			cells := []string{title, f.Title}
			title = ""
			for _, column := range columns {
				cells = append(cells, r.cell(t, row, f, column))
			}
			for _, column := range ratios {
				cells = append(cells, r.ratio(f, row.ID, shoal, row.ID, column))
			}
			if ratio := r.ratio(f, row.ID, shoal, row.Base, shoal); ratio != "" {
				cells = append(cells, ratio+" × `"+row.Base+"`")
			} else if hasBase {
				cells = append(cells, "")
			}
			text += line(cells...)
		}
	}
	return text
}

// Conditions describes how a table was measured.
func (r Results) Conditions(t Table) string {
	var noise []float64
	fewest := math.MaxInt
	most := 0
	for _, row := range t.Rows {
		for _, cell := range r.Rows[row.ID] {
			noise = append(noise, cell.Values[noiseKey]...)
			if n := len(cell.Values[row.Figures[0].Key]); n > 0 {
				fewest = min(fewest, n)
				most = max(most, n)
			}
		}
	}
	runs := strconv.Itoa(most)
	if fewest < most {
		runs = fmt.Sprintf("%d to %d", fewest, most)
	}
	s := r.Setup
	text := s.Versions + ".\n"
	text += fmt.Sprintf("%s.\nRuns for each median: %s. Messages were sent for %v.\n",
		s.Machine, runs, s.Duration)
	if len(noise) > 0 && !t.Rows[0].Together { // where each broker is noise to the other
		text += fmt.Sprintf("Other processes used %.0f %% of the machine in the median run.\n",
			summarise(noise).median)
	}
	return text
}

// remarks lists the figures in which Shoal loses by more than the spreads, and the failures.
func (r Results) remarks(t Table) (text string) {
	var losses, failures string
	for _, row := range t.Rows {
		for _, f := range row.Figures {
			if _, better, _ := r.rivals(t, row, f, shoal); len(better) > 0 {
				losses += fmt.Sprintf("- %s: %s, behind %s\n", row.Title, f.Title,
					strings.Join(better, " and "))
			}
		}
		for _, column := range t.Columns {
			if cell := r.Rows[row.ID][column]; cell != nil && cell.Failure != "" {
				failures += fmt.Sprintf("- %s, %s: %s\n", row.Title, column, cell.Failure)
			}
		}
	}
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
	columns := r.measured(t, shoal, mosquitto, mochi, flashMQ, rmqtt)
	var rows string
	for _, row := range t.Rows {
		if slices.Contains([]string{"idle", "steady", "batched", "16k"}, row.ID) &&
			len(r.Rows[row.ID]) > 0 {
			f := row.Figures[0]
			cells := []string{row.Title + ": " + f.Title}
			for _, column := range columns {
				cells = append(cells, r.cell(t, row, f, column))
			}
			rows += line(cells...)
		}
	}
	if rows == "" {
		return ""
	}
	const title = "One node, QoS 1 ([method, and more figures](docs/performance.md))"
	return heading(append([]string{title}, columns...)...) + rows
}

// Ceiling returns the rates at which the busiest node would fill one core, by the upper ends of the
// spreads. It returns "" unless all rows for that were measured.
func (r Results) Ceiling() string {
	text := heading("Work in the replicated log", "Row", "Per second, for the whole cluster")
	for _, work := range []struct {
		title, row string
		figure     Figure
	}{
		{"new connections", "cluster-connect", perConnection},
		{"batched QoS 1 messages to persistent sessions", "cluster-persistent", perMessage},
	} {
		s, _ := r.summary(work.row, shoal, busiest(work.figure))
		if s.median <= 0 {
			return ""
		}
		rate := 1e6 / (s.median * (1 + s.spread))
		step := math.Pow10(int(math.Log10(rate)) - 1) // rounds down to two digits
		text += line(work.title, "`"+work.row+"`", number(math.Floor(rate/step)*step))
	}
	return text
}

// Chart returns an SVG image with a group of bars for each figure, and a line across the end of
// each bar for its spread. Each group has its own scale.
func (r Results) Chart(t Table) string {
	const (
		groupsPerLine = 3
		groupWidth    = 350
		nameWidth     = 70
		longestBar    = 170
		lineHeight    = 17
	)
	columns := slices.DeleteFunc(r.measured(t, t.Columns...),
		func(column string) bool { return column == earlier })
	groupHeight := 54 + len(columns)*lineHeight
	colours := map[string]string{relay: "#d0d4da", shoal: "#0b6bcb"}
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
			for _, column := range columns {
				s, _ := r.summary(row.ID, column, f)
				greatest = max(greatest, s.median*(1+s.spread))
			}
			length := func(v float64) int {
				return int(math.Ceil(longestBar * max(v, 0) / greatest))
			}
			y += 22
			for _, column := range columns {
				if r.Rows[row.ID][column] == nil {
					continue
				}
				s, _ := r.summary(row.ID, column, f)
				left := x + nameWidth
				low, high := left+length(s.median*(1-s.spread)), left+length(s.median*(1+s.spread))
				fmt.Fprintf(&b, `<text x="%d" y="%d">%s</text>`+
					`<rect x="%d" y="%d" width="%d" height="13" fill="%s"/>`+
					`<path d="M%d %d.5H%d" stroke="#000"/><text x="%d" y="%d">%s</text>`+"\n",
					x, y+11, column, left, y, length(s.median), cmp.Or(colours[column], "#8a929c"),
					low, y+6, high, high+5, y+11,
					strings.ReplaceAll(r.cell(t, row, f, column), "*", ""))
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
