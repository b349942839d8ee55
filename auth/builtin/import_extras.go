package builtin

import (
	"errors"
	"regexp"
	"slices"
	"strings"
)

// A table that a person has made may have rows that are no users. If passwords are generated, a
// name is all that a user needs, so such a row would become one.

// sumWords are the labels that spreadsheets and people give to a row of sums.
const sumWords = `(grand total|sub-?total|totals?|total général|total general|totale|totaal|sum|` +
	`summe|gesamt|(gesamt|zwischen)summe|(gesamt)?ergebnis|suma|somme|somma|summa|итого?|всего|` +
	`合計|合计|总计|総計)`

// sumLabel matches these words, also with the name of a part, as in "acme Total".
const sumLabel = `([^'].* )?` + sumWords + `:?( .*)?$`

var (
	sumCell = regexp.MustCompile(`^(?i:` + sumLabel + `)`)
	// countCell matches what a row of sums has below names or passwords.
	countCell = regexp.MustCompile(`^\d{0,7}$`)
	fence     = regexp.MustCompile("^(```+|~~~+)\\w*$")
	// decoration matches the joined cells of the line below the headings in Markdown and psql, and
	// the line with which psql counts the rows.
	decoration = regexp.MustCompile(`^([ :+]*-{3,}[- :+]*|\(\d+ rows?\))$`)
)

// checkIsUser returns an error if a row is something else than a user.
func (h *header) checkIsUser(cells []string) error {
	cell := func(column string) string {
		if i := slices.Index(h.columns, column); i >= 0 && i < len(cells) {
			return strings.TrimSpace(cells[i])
		}
		return ""
	}
	first, name := strings.TrimSpace(cells[0]), cell(nameColumn)
	hasSecret := cell(hashColumn) != "" || !countCell.MatchString(cell(passwordColumn))
	switch {
	case fence.MatchString(first) && len(cells) == 1:
		return errors.New("the line is a fence of Markdown; remove it, and the text outside the block")
	case hasSecret:
		return nil
	case sumCell.MatchString(name), countCell.MatchString(name) && sumCell.MatchString(first):
		return errors.New("the row looks like a sum; remove it, or if it is a user, put an " +
			"apostrophe before the cell that says so")
	}
	return nil
}
