package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestChanges(t *testing.T) {
	require.Empty(t, changes("", []string{"a"}, []string{"a", "new"}))
	require.Equal(t, []string{"New: removed", "no longer true: b"},
		changes("- New: removed\n", []string{"a", "b"}, []string{"a"}))
}

func TestJudge(t *testing.T) {
	removed := []string{"New: removed"}
	require.NoError(t, judge(nil, nil, "file"))
	require.NoError(t, judge(removed, removed, "file"))
	require.ErrorContains(t, judge(removed, nil, "file"), "New: removed\nthese changes are")
	require.ErrorContains(t, judge(nil, removed, "file"), "matches no change")
}

// lost returns the statements that are no longer true when a part of a text is replaced.
func lost(t *testing.T, describe func(*description, string) error, text, from, to string) []string {
	t.Helper()
	require.Contains(t, text, from)
	var released, current description
	require.NoError(t, describe(&released, text))
	require.NoError(t, describe(&current, strings.Replace(text, from, to, 1)))
	return changes("", released.lines, current.lines)
}

func TestRoutes(t *testing.T) {
	const document = `{"paths": {"/bans": {"get": {
		"description": "Needs the role read.",
		"parameters": [{"in": "query", "name": "limit", "schema": {"type": "integer"}}],
		"responses": {"200": {"content": {"json": {"schema": {"$ref": "#/schemas/Ban"}}}}}}}},
		"components": {"schemas": {"Ban": {"type": "object", "properties": {
			"until": {"type": "string"}, "next": {"$ref": "#/schemas/Ban"}}}}}}`
	describe := func(d *description, text string) error { return d.openAPI([]byte(text)) }
	for _, c := range []struct{ from, to, want string }{
		{`"get"`, `"post"`, "exists"},
		{"role read", "role operate", "needs the role read"},
		{`"limit"`, `"most"`, "takes the query parameter limit as integer"},
		{`"limit"`, `"limit", "required": true`, "requires nothing"},
		{`"until"`, `"end"`, "answers 200 with json body.until as string"},
	} {
		require.Contains(t, lost(t, describe, document, c.from, c.to),
			"no longer true: HTTP: GET /bans "+c.want)
	}
	require.Empty(t, lost(t, describe, document, `"until"`, `"new": {"type": "string"}, "until"`))
}

func TestCommands(t *testing.T) {
	const help = `Usage:
  shoalctl [command]

Clients:
  bans   List bans
===Usage:
  shoalctl bans [SEARCH] [flags]

Aliases:
  bans, ban

Flags:
  -n, --limit number   the most (default 5)
      --all            all of them
`
	describe := func(d *description, text string) error {
		return d.command(nil, func(words []string) (string, error) {
			return strings.Split(text, "===")[len(words)], nil
		})
	}
	for _, c := range []struct{ from, to, want string }{
		{"  bans   List bans\n", "", "exists"},
		{"[SEARCH]", "SEARCH", "takes 0 arguments"},
		{", ban", "", "is also called ban"},
		{"-n,", "   ", "flag -n is --limit"},
		{"default 5", "default 6", "flag --limit defaults to 5"},
		{"--all ", "--all n", "flag --all takes no value"},
	} {
		require.Contains(t, lost(t, describe, help, c.from, c.to),
			"no longer true: shoalctl bans: "+c.want)
	}
	require.Empty(t, lost(t, describe, help, "[SEARCH]", "[TEXT] [MORE]"))
}
