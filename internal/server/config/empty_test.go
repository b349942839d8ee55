package config

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// eachKey calls fn for each key below a section, with a file that has %s in place of its value.
func eachKey(section reflect.Type, path, file string, fn func(f field, file string)) {
	for _, f := range fieldsOf(section, path) {
		inner := fmt.Sprintf(file, "{"+f.key+": %s}")
		switch {
		case f.section:
			eachKey(f.kind, f.path, inner, fn)
		case f.list:
			eachKey(f.kind.Elem(), f.path+"[0]", fmt.Sprintf(inner, "[%s]"), fn)
		case f.named:
			for _, kind := range types[f.path] {
				eachKey(kind.settings, f.path+".x", "%s", func(key field, file string) {
					if hasTypes(f.path) {
						file = "{type: " + kind.name + ", " + file[1:]
					}
					fn(key, fmt.Sprintf(inner, "{x: "+file+"}"))
				})
			}
		default:
			fn(f, inner)
		}
	}
}

func TestEachKeySaysWhatEmptyMeans(t *testing.T) {
	const advice = `%s needs the tag empty: "refused" if it protects or restricts something only ` +
		`while it has a value; "literal" if it may be written without a value, but an empty ` +
		`variable is an accident, as in a password or a filter; "allowed" if no value is harmless`
	for _, root := range []reflect.Type{
		reflect.TypeFor[Config](), reflect.TypeFor[AuthRedis](), reflect.TypeFor[AuthSQL](),
		reflect.TypeFor[AuthHTTP](), reflect.TypeFor[BridgeKafka](), reflect.TypeFor[BridgeWebhook](),
		reflect.TypeFor[RuleFile](),
	} {
		eachKey(root, "", "%s", func(f field, file string) {
			if !slices.Contains([]string{emptyAllowed, emptyLiteral, emptyRefused}, f.empty) {
				t.Errorf(advice, f.path)
				return
			}
			decode := func(value string) (*decoder, error) {
				d := &decoder{origins: make(map[string]string)}
				d.env = func(string) (string, bool) { return "", true }
				return d, d.decode("f", fmt.Appendf(nil, file, value), reflect.New(root).Interface())
			}
			refused := f.empty == emptyRefused && !slices.Contains(bareInComqtt, f.path)
			isText := f.kind.Kind() == reflect.String || f.kind.Kind() == reflect.Slice
			spellings := []string{"", "~"}
			if isText {
				spellings = append(spellings, "''", "' '")
			}
			if f.kind.Kind() == reflect.Slice {
				spellings = append(spellings, "[]", "['']", "','")
			}
			for _, value := range spellings {
				_, err := decode(value)
				assert.Equal(t, refused, err != nil, "%s: %s: %v", f.path, value, err)
			}
			d, err := decode("'${EMPTY}'")
			switch {
			case f.empty != emptyAllowed:
				require.ErrorContains(t, err, f.path+": the environment variable EMPTY is empty")
			case isText:
				require.NoError(t, err)
				assert.Len(t, d.warnings, 1, f.path)
				assert.NotEqual(t, "secret", f.is, "%s must not be allowed to be empty", f.path)
			}
		})
	}
}

func TestEmptyValuesOpenNothing(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "shoal.yml")
	load := func(text string, args []string, environ ...string) (*Loaded, error) {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return Load(append(args, "-conf", path), append(environ, "E="), io.Discard)
	}
	for text, key := range map[string]string{
		"auth:\n  acl-file: ${E}":                             "auth.acl-file",
		"auth:\n  password-file: ${E}${E}":                    "auth.password-file",
		"auth:\n  acl-file:":                                  "auth.acl-file",
		"\nauth:":                                             "auth",
		"\nsources: {}":                                       "sources",
		"\nmqtt: {tls: {ca-cert: '${E}'}}":                    "mqtt.tls.ca-cert",
		"\nmqtt: {http: '${E}:8080'}":                         "mqtt.http",
		"\nmqtt: {quic: '${E}:8080'}":                         "mqtt.quic",
		"\nlisteners: [{address: 'tcp://${E}:1883'}]":         "listeners[0].address",
		"\nlisteners: [{tls: {ca-cert: }}]":                   "listeners[0].tls.ca-cert",
		"\nlisteners: [{mount-point: 'tenants/${E}'}]":        "listeners[0].mount-point",
		"\nsubscriptions: [{filter: a, for: }]":               "subscriptions[0].for",
		"\nsubscriptions: [{filter: a, for: {users: }}]":      "subscriptions[0].for.users",
		"\nrewrites: [{for: {users: []}}]":                    "rewrites[0].for.users",
		"\nrules: [{if: }]":                                   "rules[0].if",
		"\nrules: [{filters: '${E}#'}]":                       "rules[0].filters",
		"\nsources: {s: {type: mosquitto, acl-file: }}":       "sources.s.acl-file",
		"\nsources: {s: {type: jwt, audience: ''}}":           "sources.s.audience",
		"\ncluster: {node-name: a, secret-file: '${E}'}":      "cluster.secret-file",
		"\nbridges: {b: {type: mqtt, tls-ca: ' ${E} '}}":      "bridges.b.tls-ca",
		"\nsources: {s: {type: certificate, crl: ['${E}']}}":  "sources.s.crl",
		"\nsources: {s: {type: ldap, required-group: null}}":  "sources.s.required-group",
		"\nsources: {s: {type: anonymous, rules: [{qos: }]}}": "sources.s.rules[0].qos",
	} {
		_, err := load(text, nil)
		require.ErrorContains(t, err, "shoal.yml:2:", text)
		require.ErrorContains(t, err, " "+key+": ", text)
	}
	_, err := load("", nil, "SHOAL_AUTH_PASSWORD_FILE=")
	require.ErrorContains(t, err, "SHOAL_AUTH_PASSWORD_FILE: it is empty")
	_, err = load("", []string{"-acl-file", ""})
	require.ErrorContains(t, err, "-acl-file: it is empty")

	require.NoError(t, os.WriteFile(filepath.Join(dir, "acl"), nil, 0o600))
	l, err := load("mqtt: {ws: '${E}', tls: {ca-cert: }}\nauth: {acl-file: 'acl${E}'}",
		[]string{"-http", ""}, "SHOAL_REDIS_OPTIONS_PASSWORD=")
	require.NoError(t, err)
	assert.Empty(t, l.MQTT.WS+l.MQTT.HTTP)
	assert.Equal(t, []string{
		"mqtt.ws in shoal.yml:1: the environment variable E is empty",
		"auth.acl-file in shoal.yml:2: the environment variable E is empty",
		"environment variable SHOAL_REDIS_OPTIONS_PASSWORD is empty",
	}, strings.Split(strings.ReplaceAll(strings.Join(l.Notes, "\n"), path, "shoal.yml"), "\n"))
}
