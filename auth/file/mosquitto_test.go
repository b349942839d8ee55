package file_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/parsertest"
	"github.com/shoalmq/shoal/packets"
)

func TestMosquittoContract(t *testing.T) {
	passwords := write(t, "", fmt.Sprintf("# users\n%s:%s\n\n%s:%s\r\n", authtest.User,
		hash(t, authtest.Password),
		authtest.PlainUser, hash(t, authtest.PlainPassword)))
	rules := write(t, "", `# anonymous
topic read public/#

user ann
topic a/ann/#
topic deny a/ann/secret
topic read news/+
user other
topic write #
user ann
topic write up/+
`)
	authtest.Run(t, authtest.Suite{
		NoDisabled: true,
		Open: func(t *testing.T, _ source.Config) *source.Authenticator {
			a, err := file.New(file.Config{
				MosquittoPasswords: passwords, MosquittoACL: rules,
				NoWatch: true,
			})
			require.NoError(t, err)
			return a.Authenticator
		},
	})
}

// TestFilesOfMosquittoPasswd reads files of mosquitto_passwd 2.0.11 with the password "päss word".
func TestFilesOfMosquittoPasswd(t *testing.T) {
	acl := write(t, "", "topic read public/#\npattern readwrite d/%c/%u/100%\npattern deny no/%u\nuser bob\ntopic readwrite my topic\ntopic write a/%u\n")
	a := open(t, file.Config{
		MosquittoPasswords: "testdata/mosquitto_passwd", MosquittoACL: acl,
		Anonymous: true,
	})
	bob := authtest.Login(t, a, user("bob", "päss word"))
	ann := authtest.Login(t, a, user("ann", "päss word"))
	none := authtest.Login(t, a, &shoal.Credentials{ClientID: "c-"})
	for _, tt := range []struct {
		p       *shoal.Principal
		topic   string
		publish bool
		read    bool
	}{
		{bob, "my topic", true, true},
		{bob, "a/%u", true, false}, // no pattern
		{bob, "a/bob", false, false},
		{bob, "d/c-bob/bob/100%", true, true},
		{bob, "d/c-ann/bob/100%", false, false},
		{bob, "public/x", false, false}, // which is for anonymous clients
		{ann, "my topic", false, false},
		{ann, "d/c-ann/ann/100%", true, true},
		{none, "public/x", false, true},
		{none, "d/c-//100%", false, false}, // an empty name is put in nowhere
	} {
		err := a.Authorize(t.Context(), request(tt.p, shoal.ActionPublish, tt.topic))
		require.Equal(t, tt.publish, err == nil, "%s publishes %s: %v", tt.p.Name, tt.topic, err)
		err = a.Authorize(t.Context(), request(tt.p, shoal.ActionSubscribe, tt.topic))
		require.Equal(t, tt.read, err == nil, "%s subscribes to %s: %v", tt.p.Name, tt.topic, err)
	}
	// Without an acl_file, everything is allowed. Without allow_anonymous, clients need a user
	// name.
	a = open(t, file.Config{MosquittoPasswords: "testdata/mosquitto_passwd"})
	ann = authtest.Login(t, a, user("ann", "päss word"))
	require.NoError(t, a.Authorize(t.Context(), request(ann, shoal.ActionSubscribe, "$SYS/#")))
	_, err := a.Authenticate(t.Context(), &shoal.Credentials{ClientID: "c-"})
	authtest.RequireCode(t, packets.BadUserNameOrPassword, err)
}

// mosquitto 2.0.11 lets in the same users with this file.
func TestPasswordFileWithMistakes(t *testing.T) {
	one, two := hash(t, "one"), hash(t, "two")
	var log bytes.Buffer
	a := open(t, file.Config{
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
		MosquittoPasswords: write(t, "", strings.Join([]string{
			"twice:" + one, "twice:" + two, "kept:" + one, "kept:s3cret", "plain:one", "empty:",
			"s3cret", "j\xf6rg:" + one, ":" + one, "noted:" + one + ":a comment",
		}, "\n")),
	})
	var admitted []string
	for _, name := range []string{"twice", "kept", "plain", "empty", "s3cret", "jörg", "noted"} {
		for _, pw := range []string{"one", "two", "s3cret", ""} {
			if _, err := a.Authenticate(t.Context(), user(name, pw)); err == nil {
				admitted = append(admitted, name+" "+pw)
			}
		}
	}
	require.Equal(t, []string{"twice two", "kept one", "noted one"}, admitted)
	for _, line := range []int{2, 4, 5, 6, 7, 8, 9} {
		require.Contains(t, log.String(), fmt.Sprintf("line=%d ", line))
	}
	require.NotContains(t, log.String(), "s3cret")
}

func TestMosquittoFilesHaveLineNumbers(t *testing.T) {
	for text, want := range map[string]string{
		"user":                         ":1: user wants a name",
		"topic":                        ":1: a topic is missing",
		"# x\nallow all":               `:2: the line must start with user, topic or pattern`,
		"topic read a/#/b":             ":1: acl: rule 1",
		"pattern a#\ntopic write b/#c": ":2: acl",
	} {
		_, err := file.New(file.Config{
			MosquittoPasswords: "testdata/mosquitto_passwd", MosquittoACL: write(t, "", text),
			NoWatch: true,
		})
		require.ErrorContains(t, err, want)
	}
}

func FuzzMosquitto(f *testing.F) {
	f.Add([]byte("ann:$7$101$AA==$AA=="),
		[]byte("topic read public/#\npattern readwrite d/%c/%u/100%\nuser bob\ntopic readwrite my topic\n"))
	limits := parsertest.Limits{Fixed: 64 << 10, PerByte: 500, Variants: 4}
	f.Fuzz(func(t *testing.T, passwords, rules []byte) {
		_ = file.ParseMosquitto(passwords, rules)
		limits.Check(t, passwords, func(data []byte) { _ = file.ParseMosquitto(data, nil) })
		limits.Check(t, rules, func(data []byte) { _ = file.ParseMosquitto(nil, data) })
	})
}
