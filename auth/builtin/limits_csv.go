package builtin

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"unicode"

	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/internal/base/ipnet"
)

const networksColumn = "networks"

func columnOfLimit(f userlimits.Field) string { return strings.ReplaceAll(f.Key, "-", "_") }

// settingsColumns returns the columns for the networks and the limits of a user.
func settingsColumns() []string {
	columns := []string{networksColumn}
	for _, f := range new(userlimits.Limits).Fields() {
		columns = append(columns, columnOfLimit(f))
	}
	return columns
}

// settingsCells returns the cells of these columns.
func settingsCells(s *userlimits.Settings) []string {
	cells := []string{asText(join(s.Networks, netip.Prefix.String, ", "))}
	for _, f := range s.Limits.Fields() {
		cell := ""
		if *f.Value != 0 {
			cell = strconv.FormatInt(*f.Value, 10)
		}
		cells = append(cells, cell)
	}
	return cells
}

// settingsOfRow parses them.
func settingsOfRow(row map[string]string) (s userlimits.Settings, _ error) {
	separates := func(c rune) bool {
		return strings.ContainsRune(listSeparators, c) || unicode.IsSpace(c)
	}
	for text := range strings.FieldsFuncSeq(row[networksColumn], separates) {
		network, err := ipnet.Parse(text)
		if err != nil {
			return s, fmt.Errorf("%s must have IP addresses, or networks such as 192.0.2.0/24",
				networksColumn)
		}
		s.Networks = append(s.Networks, network)
	}
	for _, f := range s.Limits.Fields() {
		cell := row[columnOfLimit(f)]
		if cell == "" {
			continue
		}
		if err := f.Set(cell); err != nil {
			return s, fmt.Errorf("%s %w", columnOfLimit(f), err)
		}
	}
	return s, nil
}

// editSettings sets those of a user's networks and limits for which the file has columns.
func (r *record) editSettings(u *User, has map[string]bool) {
	if has[networksColumn] {
		r.settings.Networks = u.Networks
	}
	given := new(userlimits.Limits(u.Limits)).Fields()
	for i, f := range r.settings.Limits.Fields() {
		if has[columnOfLimit(f)] {
			*f.Value = *given[i].Value
		}
	}
}
