package builtin_test

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/testkit/alone"
)

func TestMistypedFiltersAreRefusedOrNoted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		for filter, says := range map[string]string{
			"a/+/set, b/+/set": "comma", "a/x,b/x": "comma", "a/x|b/x": "several", "a/x b/x": "space",
			"pump/*": "wildcard", "pump/>": "wildcard", "pump/＃": "wildcard", "to pump/x": "space",
			"pump/${username}/set": "%u", "pump/{user}": "%u", "pump/<id>": "%u", "pump/$clientid": "%u",
			`pump\x`: "slash", "pump/": "empty level", "a//b": "empty level", "$sys/#": "$SYS",
			"pump/\u200bx": "invisible", "topic=pump/x": "only the filter",
		} {
			_, err := builtin.ParseRules("deny publish " + filter)
			require.ErrorContains(t, err, says, filter)

			meant := acl.Rule{Actions: acl.Publish, Filter: filter}
			assert.Equal(t, []acl.Rule{meant}, rules(t, builtin.FormatRule(meant)))
			quoted := strings.ReplaceAll(builtin.FormatRule(meant), `"`, `""`)
			texts := []string{
				"name,password_hash,rules\nnora,HASH,\"" + quoted + `"`,
				fmt.Sprintf("groups:\n  g: {rules: [{deny: both, topics: [a, %q]}]}", filter),
			}
			if says != "invisible" { // an acl_file is refused for that
				texts = append(texts, "#\npattern deny "+filter)
			}
			for _, text := range texts {
				notes := r.mustImport(builtin.ImportOptions{DryRun: true}, text).Notes
				assert.Regexp(t, `(?m)^f:2: .*denies`, strings.Join(notes, "\n"), text)
				assert.Contains(t, strings.Join(notes, "\n"), says, text)
			}
		}
		_, err := builtin.ParseRules("allow publish pump/*")
		require.Error(t, err)
		rules(t, "allow both living room/#; deny both $SYS/#; deny both /a/%{site}/b:c=d; deny both $aws/+")
	})
}

func TestImportsAreNotMisread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const digest = "d1ccd119eb5697955b5e5daf01fbf4a03f47788f74a1f265c76525aaca778746"
		r := start(t, builtin.Config{})
		for text, says := range map[string]string{
			"user_id,password,salt\nnora," + digest + ",k7":   "f:2: there is a salt",
			"name,password\nnora,$1$saltsalt$" + digest[:22]:  "f:2: the password is a hash",
			"name,password\nnora,#NAME?":                      "f:2: a spreadsheet has put an error",
			"name;password\r\nnora;#WERT!":                    "f:2: a spreadsheet has put an error",
			"name,password\n#N/A,pw":                          "f:2: a spreadsheet has put an error",
			"name,password,mount_point\nnora,pw,Err:509":      "f:2: a spreadsheet has put an error",
			"name,password_hash\nHASH,":                       "has no password",
			"name,password,groups\nnora,pw,HASH":              "does not exist",
			"name\n" + strings.Repeat("\"\n\",", 1<<20):       "f:2: the row has more than",
			"user:\n  - name\nusers:\n  a: {password: HASH}":  "user: unknown key",
			"users:\n  a: {password: HASH, mount-point: }":    "mount-point: has no value",
			"rules: [{allow: both, topic: a, qos: []}]":       "qos: has no value",
			"rules: [{deny: both, topic: ! a}]":               "must be in quotes",
			"rules: [{deny: both, topic: &x ! a}]":            "must be in quotes",
			"rules: [{deny: both, topic: !!a , topics: [b]}]": "must be in quotes",
		} {
			_, err := r.Import(t.Context(), builtin.ImportOptions{DryRun: true}, files(text)...)
			if assert.ErrorContains(t, err, says, "%.100s", text) {
				assert.NotContains(t, err.Error(), pwHash[20:40])
			}
		}
		r.mustImport(builtin.ImportOptions{},
			"# all\ngroups:\n  user:\nusers:\n  nora:\n    password: HASH\n    groups:\n      - user\n",
			"user name\ntopic read a\n", "name:HASH")
		r.connect("nora", "pw")
	})
}

func TestSumsAndFencesAreNoUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		o := builtin.ImportOptions{DryRun: true, Passwords: io.Discard, IgnoreUnknownColumns: true}
		for text, says := range map[string]string{
			"name;bytes_per_second\nsensor;25.000":                 `f:2: bytes_per_second must be a size above 0, such as 64MiB ("25.000" can be read in two ways`,
			"users:\n  a: {limits: {queued-bytes: 500.000}}":       `"500.000" can be read in two ways`,
			"name,connections\na,1\nb,2\nTotal,3":                  "f:4: the row looks like a sum",
			"name;connections\na;1\nGesamtergebnis;1":              "f:3: the row looks like a sum",
			"name,connections\na,1\nacme Total,1\nb,1":             "f:3: the row looks like a sum",
			"name,password\na,pw\nTOTAL:,1":                        "f:3: the row looks like a sum",
			"site,name\nhall,a\nSumme,1":                           "f:3: the row looks like a sum",
			"```csv\nname,connections\na,1\n```\nHope that helps.": "f:4: the line is a fence",
			"~~~\nname\na\n~~~":                                    "f:4: the line is a fence",
		} {
			_, err := r.Import(t.Context(), o, files(text)...)
			require.ErrorContains(t, err, says, text)
		}
		for _, text := range []string{
			"name,password\ntotal,pw",
			"| name | connections |\n|:---|---:|\n| a | 1 |", "name|password\n---|---\na|pw",
			" name | connections\n------+------------\n a    |           1\n(1 row)\n",
			"name\n'Total", "name\ntotal-1", "tenant,name\ntotal,pump", "tenant,name\ntotal,490154203237518",
		} {
			assert.Equal(t, 1, r.mustImport(o, text).Created, text)
		}
		r.create(builtin.User{Name: "total"})
		again := r.mustImport(builtin.ImportOptions{}, r.export(builtin.CSV, false))
		require.Equal(t, 1, again.Unchanged)
	})
}

func TestEmptyColumnsCostNoMemory(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	r := start(t, builtin.Config{})
	var attributes strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&attributes, ",attribute.a%d", i)
	}
	for _, headings := range []string{strings.Repeat(",", 16_382), attributes.String()} {
		text := strings.Replace(devices(0, 200), "\n", headings+"\n", 1)
		before := alone.Allocated(t)
		r.mustImport(builtin.ImportOptions{DryRun: true, Passwords: new(strings.Builder)}, text)
		after := alone.Allocated(t)
		require.Less(t, after-before, int64(30<<20))
	}
}

func TestEachRefusalCostsASlowHash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limiter := password.NewLimiter(1)
		r := start(t, builtin.Config{Limiter: limiter})
		r.create(builtin.User{Name: "generated"})
		_, _, err := r.Create(t.Context(), builtin.User{Name: "chosen"}, "pw")
		require.NoError(t, err)
		for i, name := range []string{"chosen", "unknown", "generated"} {
			r.refuses(name, "wrong")
			require.EqualValues(t, i+1, limiter.Stats().Verified, name)
		}
	})
}
