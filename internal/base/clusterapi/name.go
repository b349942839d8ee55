package clusterapi

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxName is the greatest length of a name, in characters.
const maxName = 128

// CheckName returns an error if a cluster cannot have a name.
func CheckName(name string) error {
	invisible := func(r rune) bool { return !unicode.IsPrint(r) || unicode.IsSpace(r) }
	if !utf8.ValidString(name) || utf8.RuneCountInString(name) > maxName ||
		strings.ContainsFunc(name, invisible) {
		return fmt.Errorf("%q: use at most %d printable characters without spaces, such as "+
			"production", name, maxName)
	}
	return nil
}
