package builtin

import (
	"regexp"
	"strings"
)

// notText matches the cells that a spreadsheet may take for a formula, a number, a date or a truth
// value, and those that the import may take for the label of a sum. It also matches those with an
// apostrophe before that, so that fromText can tell.
var notText = regexp.MustCompile(`^'*(?i:[-+=@＝＋－＠\s]|[.,($€£]?\d|#|(true|false)$|` +
	sumLabel + `|` +
	`(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*[-/. ]*\d[-/., \d]*$)`)

// asText puts an apostrophe before a cell that would not stay text in a spreadsheet.
func asText(cell string) string {
	if notText.MatchString(cell) {
		return "'" + cell
	}
	return cell
}

// fromText undoes asText.
func fromText(cell string) string {
	if rest, ok := strings.CutPrefix(cell, "'"); ok && notText.MatchString(rest) {
		return rest
	}
	return cell
}

// csvLine returns a row of a CSV file. Unlike package csv it also quotes cells with semicolons,
// where a spreadsheet in many countries would otherwise start a new cell, perhaps with a formula.
func csvLine(cells ...string) (line []byte) {
	for i, cell := range cells {
		if i > 0 {
			line = append(line, ',')
		}
		if strings.ContainsAny(cell, ",;\"\t\r\n") {
			cell = `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
		}
		line = append(line, cell...)
	}
	return append(line, '\r', '\n')
}
