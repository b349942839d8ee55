package file_test

import (
	"bytes"
	"crypto/sha512"
	"encoding/base64"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/parsertest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// hash is a password hash of mosquitto_passwd before 2.0, which can be verified quickly.
func hash(_ testing.TB, text string) string {
	digest := sha512.Sum512([]byte(text + "salt"))
	return "$6$" + base64.StdEncoding.EncodeToString([]byte("salt")) + "$" +
		base64.StdEncoding.EncodeToString(digest[:])
}

func write(t testing.TB, path, text string) string {
	t.Helper()
	if path == "" {
		path = filepath.Join(t.TempDir(), "users.yml")
	}
	// Like an editor, this replaces the old file by a new one.
	require.NoError(t, os.WriteFile(path+".new", []byte(text), 0o600))
	require.NoError(t, os.Rename(path+".new", path))
	return path
}

// logger is a log that several goroutines write.
type logger struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logger) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logger) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *logger) slog() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

func open(t testing.TB, cfg file.Config) *file.Authenticator {
	t.Helper()
	a, err := file.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, a.Close()) })
	return a
}

func user(name, password string) *shoal.Credentials {
	return &shoal.Credentials{ClientID: "c-" + name, UserName: name, Password: []byte(password)}
}

func request(p *shoal.Principal, action shoal.Action, topic string) *shoal.AccessRequest {
	return &shoal.AccessRequest{ClientID: "c-" + p.Name, Principal: p, Action: action, Topic: topic}
}

func contractFile(t testing.TB) string {
	return write(t, "", fmt.Sprintf(`
rules:
  - {allow: both, topic: a/%%u/#}
  - {deny: both, topic: a/%%u/secret}
groups:
  readers:
    rules: [{allow: subscribe, topics: [news/+]}]
users:
  %s:
    password: %s
    groups: [readers]
    rules: [{allow: publish, topic: up/+}]
  %s: {password: "%s", disabled: true}
  %s: {password: "%s", rules: [{deny: both, topics: ["#", "$SYS/#"]}]}
`, authtest.User, hash(t, authtest.Password), authtest.DisabledUser, hash(t, authtest.DisabledPassword),
		authtest.PlainUser, hash(t, authtest.PlainPassword)))
}

func TestContract(t *testing.T) {
	path := contractFile(t)
	authtest.Run(t, authtest.Suite{Open: func(t *testing.T, _ source.Config) *source.Authenticator {
		a, err := file.New(file.Config{Path: path, NoWatch: true})
		require.NoError(t, err)
		return a.Authenticator
	}})
}

func TestErrorsSayWhere(t *testing.T) {
	h := hash(t, "x")
	for text, want := range map[string]string{
		"users:\n  ann:\n    passwrd: x\n":    "3:5: users.ann.passwrd: unknown key; there are attributes, disabled",
		"users:\n  ann: {password: lovelace}": "2:19: users.ann.password: password: malformed hash",
		"users:\n  ann: {}":                   "2:3: users.ann.password: is missing",
		"users:\n  ann: {password: '" + h +
			"', groups: [x]}": `2:3: users.ann.groups: there is no group "x"`,
		"users:\n  ann: {password: '" + h +
			"'}\n  ann: {password: x}": "3:3: users.ann: is there twice",
		"rules:\n- {allow: write, topic: a}":               `2:3: rules[0]: allow is "write"`,
		"rules:\n- {allow: both, topic: a/#/b}":            `2:3: rules[0]: topic "a/#/b"`,
		"rules:\n- {allow: both, deny: both, topic: a}":    "exactly one",
		"rules:\n- {allow: both, topic: a, qos: [x]}":      `2:33: rules[0].qos[0]: must be a number, not "x"`,
		"rules:\n- {allow: both, topic: a, qos: [3]}":      "qos has 3",
		"rules:\n- {allow: both, topic: a, retain: maybe}": "must be true or false",
		"rules:\n- {allow: both, topics: [a, 'b/%x']}":     `topic "b/%x"`,
		"rules: {}":     "1:8: rules: must be a list, not a mapping",
		"users: []":     "1:8: users: must be a mapping (key: value), not a list",
		"order: random": "1:8: order: acl: unknown order",
		"anonymous: 1":  "1:12: anonymous: must be true or false",
		"just a text":   "1:1: the document: must be a mapping",
		"users:\n  a: &x {password: '" + h +
			"'}\n  b: *x": "an alias (*name); write it out",
		"users:\n  '': {password: '" + h + "'}": "must have a name",
		"users: {ann: {password: '" + h +
			"', attributes: {a: [b]}}}": "users.ann.attributes.a: must be a text, not a list",
		"users: {ann: {password: '" + h +
			"', mount-point: 'a/+'}}": "users.ann.mount-point: a mount point is",
		"a: b: c": ":1: mapping values are not allowed",
		"users:\n  ann: {disabled: 7}\n  bob: {password: x, colour: red}": "4 errors",
	} {
		path := write(t, "", text)
		_, err := file.New(file.Config{Path: path, NoWatch: true})
		require.Error(t, err, text)
		if want == "4 errors" {
			require.Len(t, strings.Split(err.Error(), "\n"), 4, "all are told: %v", err)
			continue
		}
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, path)
		require.NotContains(t, err.Error(), "lovelace")
	}
	_, err := file.New(file.Config{})
	require.ErrorContains(t, err, "Config.Path")
	_, err = file.New(file.Config{Path: "x", Anonymous: true})
	require.ErrorContains(t, err, "Anonymous")
	_, err = file.New(file.Config{Path: filepath.Join(t.TempDir(), "none.yml")})
	require.ErrorIs(t, err, os.ErrNotExist)
}

func TestAnonymousAndSuperuser(t *testing.T) {
	a := open(t, file.Config{Path: write(t, "", `
anonymous: true
anonymous-rules: [{allow: subscribe, topic: public/#}]
rules: [{allow: publish, topic: 'own/%u'}]
users:
  root: {password: '`+hash(t, "x")+`', superuser: true, mount-point: t1}
  ann: {password: '`+hash(t, "x")+`', attributes: {tenant: 12}, rules: [{allow: both, topic: '%{tenant}/#'}]}
`)})
	none := authtest.Login(t, a, &shoal.Credentials{ClientID: "c-"})
	require.NoError(t, a.Authorize(t.Context(), request(none, shoal.ActionSubscribe, "public/x")))
	require.Error(t, a.Authorize(t.Context(), request(none, shoal.ActionPublish, "public/x")))
	require.Error(t, a.Authorize(t.Context(), request(none, shoal.ActionPublish, "own/")))
	root := authtest.Login(t, a, user("root", "x"))
	require.Equal(t, "t1", root.MountPoint)
	require.NoError(t, a.Authorize(t.Context(), request(root, shoal.ActionSubscribe, "#")))
	ann := authtest.Login(t, a, user("ann", "x"))
	require.NoError(t, a.Authorize(t.Context(), request(ann, shoal.ActionSubscribe, "12/#")))
	require.NoError(t, a.Authorize(t.Context(), request(ann, shoal.ActionPublish, "own/ann")))
	require.Error(t, a.Authorize(t.Context(), request(ann, shoal.ActionPublish, "public/x")))
	require.Equal(t, "12", source.UserOf(ann).Attributes["tenant"])
}

// TestChangesTakeEffect checks that a changed file is read automatically. If it has an error, this
// is logged, and the previous contents remain in use.
func TestChangesTakeEffect(t *testing.T) {
	var log logger
	of := func(name string) string {
		return "users:\n  " + name + ": {password: '" + hash(t, "x") + "'}\n"
	}
	path := write(t, "", of("ann"))
	a := open(t, file.Config{Path: path, Logger: log.slog()})
	heard := make(chan struct{}, 100)
	a.OnInvalidate(func() { heard <- struct{}{} })
	knows := func(name string) bool {
		_, err := a.Authenticate(t.Context(), user(name, "x"))
		return err == nil
	}
	eventually := func(what string, fn func() bool) {
		t.Helper()
		require.Eventually(t, fn, timelimit.Of(30*time.Second), 10*time.Millisecond, what)
	}
	require.True(t, knows("ann"))
	write(t, path, of("bob"))
	eventually("bob is known", func() bool { return knows("bob") })
	require.False(t, knows("ann"))
	eventually("OnInvalidate", func() bool { return len(heard) == 1 })

	write(t, path, "users: {eve: {password: plain}}")
	eventually("the error is logged", func() bool {
		return strings.Contains(log.String(), "remain in force")
	})
	require.True(t, knows("bob"))
	require.NoError(t, a.Reload(), "the error has been told")
	require.True(t, knows("bob"))

	require.NoError(t, os.Remove(path))
	require.ErrorIs(t, a.Reload(), os.ErrNotExist)
	require.True(t, knows("bob"))

	require.NoError(t, os.WriteFile(path, []byte(of("cat")), 0o600)) // in place
	eventually("cat is known", func() bool { return knows("cat") })
	require.Len(t, heard, 2)
}

// TestChangeByLink checks that changes are noticed if a symbolic link to a directory is replaced,
// as Kubernetes does.
func TestChangeByLink(t *testing.T) {
	dir := t.TempDir()
	for version, name := range map[string]string{"v1": "ann", "v2": "bob"} {
		require.NoError(t, os.Mkdir(filepath.Join(dir, version), 0o700))
		write(t, filepath.Join(dir, version, "users.yml"),
			"users:\n  "+name+": {password: '"+hash(t, "x")+"'}\n")
	}
	require.NoError(t, os.Symlink("v1", filepath.Join(dir, "data")))
	path := filepath.Join(dir, "users.yml")
	require.NoError(t, os.Symlink("data/users.yml", path))
	a := open(t, file.Config{Path: path})
	authtest.Login(t, a, user("ann", "x"))
	require.NoError(t, os.Symlink("v2", filepath.Join(dir, "data.new")))
	require.NoError(t, os.Rename(filepath.Join(dir, "data.new"), filepath.Join(dir, "data")))
	require.Eventually(t, func() bool {
		_, err := a.Authenticate(t.Context(), user("bob", "x"))
		return err == nil
	}, timelimit.Of(30*time.Second), 10*time.Millisecond)
}

// BenchmarkLogin verifies a hash of one round of SHA-512 without a cache.
func BenchmarkLogin(b *testing.B) {
	a := open(b, file.Config{Path: contractFile(b), NoWatch: true})
	for b.Loop() {
		if _, err := a.Authenticate(b.Context(), user(authtest.User, authtest.Password)); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
}

func FuzzUsers(f *testing.F) {
	f.Add([]byte(contractText))
	f.Add([]byte("users: {ann: {password: x}}\nrules:\n- {allow: both, topics: [a, b], qos: [1], retain: true}"))
	limits := parsertest.Limits{Fixed: 256 << 10, PerByte: 1000, Variants: 4}
	f.Fuzz(func(t *testing.T, data []byte) {
		limits.Check(t, data, func(data []byte) {
			if err := file.ParseUsers(data); err != nil && !strings.Contains(err.Error(), "fuzz") {
				t.Fatal("an error that does not name the file", err)
			}
		})
	})
}

const contractText = `
order: as-written
anonymous: true
anonymous-rules: []
rules: [{allow: both, topic: 'a/%u/#'}]
groups: {g: {rules: [{deny: publish, topic: b, qos: [0, 1]}]}}
users:
  ann: {password: $6$p6WvZepKNnccRDAb$D6VImsQxXqlw0Pwa/5qsYL4GKu6YfdBoWUFZ9C76QVsHNR5L+thq7aCVXmRiIbQNGF+w++0kLO0QxSTB8bjRzw==, groups: [g]}
`

func Example() {
	dir, err := os.MkdirTemp("", "")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = os.RemoveAll(dir) }()
	path := filepath.Join(dir, "users.yml")
	hashed, err := password.Make(password.Argon2id, []byte("lovelace"))
	if err != nil {
		fmt.Println(err)
		return
	}
	text := "rules:\n- {allow: both, topic: home/%u/#}\nusers:\n  ann:\n    password: " + hashed +
		"\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		fmt.Println(err)
		return
	}
	a, err := file.New(file.Config{Path: path})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = a.Close() }()
	_, err = shoal.New(shoal.WithAuthenticator(a), shoal.WithListen("tcp://127.0.0.1:0"))
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println("ready")
	// Output: ready
}
