package backup

import (
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/state/table"
)

// The tables of the packages auth/builtin, bridge/rules and hook/delayed.
const (
	usersTable   = "shoal.users"
	rulesTable   = "shoal.rules"
	delayedTable = "shoal.delayed"
)

// firstUsersKey is the record that says that the first users have been imported. A restore never
// deletes it, or they would come back at the next start.
const firstUsersKey = usersTable + "/first"

// noun is a kind of thing that a backup or a broker has.
type noun int

const (
	nounUser noun = iota
	nounGroup
	nounPolicy
	nounRule
	nounSession
	nounRetained
	nounBan
	nounDelayed
	nounTenant
	nounRecord
	nouns
)

var nounTexts = [nouns]string{
	"user", "group", "", "rule", "session", "retained message", "ban", "delayed message",
	"tenant", "other record",
}

// maxNames is how many things of a kind are named.
const maxNames = 10

// names counts things, and keeps the first names of each kind, so that an operator recognises them.
type names [nouns]struct {
	count int
	first []string
}

// add adds a thing, whose name may be "".
func (n *names) add(kind noun, name string) {
	n[kind].count++
	if name != "" && len(n[kind].first) < maxNames {
		n[kind].first = append(n[kind].first, fmt.Sprintf("%.64q", name))
	}
}

// addRecord adds what a record of a table stands for.
func (n *names) addRecord(r table.Record) {
	const exists = 2 // the byte that is 0 in the record of a first user that was deleted
	name, key := r.Split()
	switch value := r.Value(); {
	case name == rulesTable:
		n.add(nounRule, key)
	case name == delayedTable:
		n.add(nounDelayed, "")
	case name != usersTable:
		n.add(nounRecord, "")
	case len(value) <= exists || value[exists] == 0:
	case strings.HasPrefix(key, "u/"):
		n.add(nounUser, key[2:])
	case strings.HasPrefix(key, "g/"):
		n.add(nounGroup, key[2:])
	case key == "policy":
		n.add(nounPolicy, "")
	}
}

// String returns a text such as `2 users ("ann", "bob"); 1 ban`, or "" if there is nothing.
func (n *names) String() string {
	var parts []string
	for kind, all := range n {
		text := fmt.Sprintf("%d %s", all.count, nounTexts[kind])
		switch {
		case all.count == 0:
			continue
		case noun(kind) == nounPolicy:
			text = "the policy for all users"
		case all.count > 1:
			text += "s"
		}
		if first := strings.Join(all.first, ", "); all.count > len(all.first) && first != "" {
			text += " (" + first + ", …)"
		} else if first != "" {
			text += " (" + first + ")"
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, "; ")
}
