package textfile

import (
	"fmt"
	"regexp"
)

// This file recognises the filter of an access rule that is valid, but probably mistyped. Such
// a filter matches other topics than its author thinks, so a rule that denies it denies nothing.

const (
	wildcards    = "the wildcards of MQTT are + and #"
	placeholders = "the placeholders are %u, %c and %{attribute}"
)

// typos has the usual slips. A rule that allows shows its mistake by refusing clients, so what is
// also common in real topics counts only in a rule that denies.
var typos = []struct {
	pattern  *regexp.Regexp
	onlyDeny bool
	remedy   string
}{
	{regexp.MustCompile(`[*＊＃＋]|(^|[/.])>$`), false, wildcards},
	{regexp.MustCompile(`(?i)\$\{|(^|/)\$(user|client)(_?(name|id))?(/|$)`), false, placeholders},
	{regexp.MustCompile(`[{<].*[}>]`), true, placeholders},
	{regexp.MustCompile(`,(\s|$)`), false, "a comma does not separate filters; write a rule for each"},
	{regexp.MustCompile(`[,，]`), true, "a comma does not separate filters; write a rule for each"},
	{regexp.MustCompile(`[;|]`), true, "it looks like several filters; write a rule for each"},
	{regexp.MustCompile(`[\p{Cc}\p{Cf}]`), true, "it has an invisible character"},
	{regexp.MustCompile(`(?i)^(to|on|from|topic)\pZ`), false, "the word before the space is a part of it"},
	{regexp.MustCompile(`\pZ`), true, "it has a space; write only one filter, and no other word"},
	{regexp.MustCompile(`(?i)^(topic|filter)s?[=:]|^\^|^[\[("'“‘„]|["'”’]$`), true, "write only the filter"},
	{regexp.MustCompile(`[\\／]`), true, "only a slash separates levels"},
	{regexp.MustCompile(`//|./$`), true, "it has an empty level; /# at the end matches all topics below"},
	{regexp.MustCompile(`^\$[Ss]ys(/|$)`), true, "the broker's topics start with $SYS, in capitals"},
}

var (
	attribute = regexp.MustCompile(`%\{[^}]+\}`)
	// ordinary matches most filters at little cost.
	ordinary = regexp.MustCompile(`^[\w%+#-]+(/[\w%+#.-]+)*$`)
)

// TypoInFilter returns an error that names the slip if a filter looks mistyped.
func TypoInFilter(filter string, denies bool) error {
	if ordinary.MatchString(filter) {
		return nil
	}
	verb := "allows"
	if denies {
		verb = "denies"
	}
	text := attribute.ReplaceAllString(filter, "x")
	for _, k := range typos {
		if (denies || !k.onlyDeny) && k.pattern.MatchString(text) {
			return fmt.Errorf("the filter %.100q looks mistyped, and %s only topics that are "+
				"spelled so: %s", filter, verb, k.remedy)
		}
	}
	return nil
}
