package file_test

import (
	"bytes"
	"log/slog"
	"os"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/file"
)

// The formats of files, for openAs.
const (
	asUsers = iota
	asPasswords
	asACL
	asLedger
	asBlacklist
)

// openAs reads text in a format, and returns the error.
func openAs(t *testing.T, format int, text string) error {
	t.Helper()
	path := write(t, "", text)
	cfg := file.Config{NoWatch: true}
	switch format {
	case asUsers:
		cfg.Path = path
	case asPasswords:
		cfg.MosquittoPasswords = path
	case asACL:
		cfg.MosquittoPasswords = "testdata/mosquitto_passwd"
		cfg.MosquittoACL = path
		cfg.StrictACL = true
	default:
		ledger := file.LedgerConfig{Path: path, NoWatch: true}
		if format == asBlacklist {
			ledger.Next = struct{ shoal.Authenticator }{}
		}
		_, err := file.NewLedger(ledger)
		return err
	}
	a, err := file.New(cfg)
	if err == nil {
		require.NoError(t, a.Close())
	}
	return err
}

func TestWhatWouldBeMisreadIsRefused(t *testing.T) {
	for _, tc := range []struct {
		format     int
		text, says string
	}{
		{asACL, "user ann\ntopic DENY news/secret", `:2: .*read, write, readwrite or deny`},
		{asACL, "pattern Deny %u/secret", `:1: .*read, write, readwrite or deny`},
		{asACL, `topic deny "news/secret"`, `:1: .*quotes`},
		{asACL, "user ann # the admin", `:1: .*comment`},
		{asACL, "topic deny news/secret\u200b", `:1: .*U\+200B`},
		{asACL, "# caf\xe9\nuser j\xf6rg", `:2: .*UTF-8`},
		{asUsers, "rules: []\n---\nrules: [{deny: both, topic: a}]", `:2: a second document`},
		{asUsers, "rules:\n- deny: both\n  topics: [a]\n  topic: #", `:4:\d+: .*'#'`},
		{asUsers, "rules:\n- {deny: both, topic: “a”}", `:2:\d+: .*typographic`},
		{asUsers, "rules:\n- deny: both\n  topic: a\u00a0", `:3:\d+: .*U\+00A0`},
		{asLedger, "acl:\n- filters:\n    #: 0", `:3: .*'#'`},
		{asLedger, "acl:\n-\n- filters: {a: 0}", `:2:\d+: .*empty`},
		{asLedger, "auth:\n- allow: true\n  password: #abc", `:3:\d+: .*quotes`},
		{asLedger, "auth:\n- allow: true\n  password: !abc", `:3:\d+: .*quotes`},
		{asLedger, "auth:\n- allow: true\n  password: &abc", `:3:\d+: .*quotes`},
		{asLedger, "\n{\"acl\": [],\n\"ACL\": []}", `:3: .*twice`},
		{asLedger, "{\"acl\": [\n{},]\n}", `:2: invalid character`},
		{asLedger, "{\n\"notes\": 1\n}", `:2: .*unknown field`},
		{asUsers, "users:\u00a0\n  ann: {}", `:1: .*U\+00A0`},
		{asLedger, "{\"acl\": [\nnull]}", `:2: .*empty`},
		{asLedger, "users:\n  ann: {disallow: true}", `:2:\d+: .*without a password`},
		{asBlacklist, "users:\n  ann: {disallow: true}", `:2:\d+: .*has no users`},
		{asBlacklist, "auth:\n- remote: 192.0.2.1", `:2:\d+: .*"192.0.2.1:\*"`},
		{asBlacklist, "auth:\n- remote: 192.0.2.0/24", `:2:\d+: .*network`},
		{asBlacklist, `{"auth": [{"remote": "192.0.2.1"}]}`, `auth\[0\].*"192.0.2.1:\*"`},
		{asBlacklist, "auth:\n- {username: a, password: b, allow: true}", `:2:\d+: .*password`},
	} {
		if err := openAs(t, tc.format, tc.text); assert.Error(t, err, tc.text) {
			assert.Regexp(t, tc.says, err.Error())
		}
	}
}

func TestErrorsHaveNoSecrets(t *testing.T) {
	for _, text := range []string{
		"ann:$7$101$Sesame$Sesame\nbob:Sesame:Sesame\n", "Sesame\n",
		"users: {ann: {password:Sesame}}", "users: {ann: {password: *Sesame}}",
		"users: {ann: {password: $argon2id$v=19$m=8,t=1,p=1$Sesame$Sesame}}",
		"users:\n  ann: Sesame\n", "users:\n  ann:Sesame\n",
	} {
		for format := range asBlacklist + 1 {
			if err := openAs(t, format, text); err != nil { // a ledger may have a user "ann:Sesame"
				assert.NotContains(t, err.Error(), "Sesame")
			}
		}
	}
}

func TestMosquittoFilesAsEditorsSaveThem(t *testing.T) {
	const rules = "user ann\ntopic readwrite news/#\ntopic deny news/secret\nuser Bob\n"
	passwords := "bob:" + hash(t, "b") + "\nann:" + hash(t, "a") + "\n"
	for name, save := range map[string]func(string) string{
		"LF": func(s string) string { return s },
		"CR": func(s string) string { return strings.ReplaceAll(s, "\n", "\r") },
		"UTF-16": func(s string) string {
			b := []byte{0xfe, 0xff}
			for _, u := range utf16.Encode([]rune(s)) {
				b = append(b, byte(u>>8), byte(u))
			}
			return string(b)
		},
	} {
		t.Run(name, func(t *testing.T) {
			var log bytes.Buffer
			path := t.TempDir() + "/acl"
			require.NoError(t, os.WriteFile(path, []byte(save(rules)), 0o600))
			a, err := file.New(file.Config{
				MosquittoPasswords: write(t, "", save(passwords)), MosquittoACL: path,
				NoWatch: true, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			})
			require.NoError(t, err)
			defer func() { require.NoError(t, a.Close()) }()
			p, err := a.Authenticate(t.Context(), user("ann", "a"))
			require.NoError(t, err)
			require.True(t, mayPublish(t, a, p, "news/today"))
			require.False(t, mayPublish(t, a, p, "news/secret"))
			require.Contains(t, log.String(), "user=Bob", "it is not in the password file")
		})
	}
}

func TestOrdinarySpellingsInAUsersFile(t *testing.T) {
	a, err := file.New(file.Config{NoWatch: true, Path: write(t, "", `---
order: Deny-Wins
groups: {staff: {rules: [{allow: Publish, topic: a, qos: 0}]}}
users:
  ann: {password: '`+hash(t, "a")+`', groups: staff, superuser: no}
  bob: {password: '`+hash(t, "b")+`', disabled: Yes}
---
`)})
	require.NoError(t, err)
	defer func() { require.NoError(t, a.Close()) }()
	p, err := a.Authenticate(t.Context(), user("ann", "a"))
	require.NoError(t, err)
	require.True(t, mayPublish(t, a, p, "a"))
	require.False(t, mayPublish(t, a, p, "b"))
	_, err = a.Authenticate(t.Context(), user("bob", "b"))
	require.ErrorContains(t, err, "disabled")
}

func mayPublish(t *testing.T, a shoal.Authorizer, p *shoal.Principal, topic string) bool {
	t.Helper()
	return a.Authorize(t.Context(), request(p, shoal.ActionPublish, topic)) == nil
}
