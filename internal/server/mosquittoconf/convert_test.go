package mosquittoconf

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/parsertest"
)

// convert converts a configuration with semicolons for line ends. Further arguments are the names
// and contents of other files. It returns the server's file, with short paths.
func convert(t *testing.T, conf string, files ...string) (string, error) {
	t.Helper()
	dir := t.TempDir()
	files = append(files, "main.conf", conf, "pw", "", "acl", "", "crt", "", "key", "", "ca", "")
	for i := 0; i < len(files); i += 2 {
		path := filepath.Join(dir, files[i])
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, []byte(strings.ReplaceAll(files[i+1], ";", "\n")), 0o600))
	}
	r, err := Convert(filepath.Join(dir, "main.conf"), Options{Dir: dir, DataDir: dir, Host: "host"})
	if err != nil {
		return "", err
	}
	text, err := r.YAML("")
	require.NoError(t, err)
	return strings.ReplaceAll(string(text), dir+"/", ""), nil
}

const (
	open     = "listener 1883;allow_anonymous true;"
	secure   = open + "certfile crt;keyfile key;"
	bridging = open + "connection b;address h;topic a;"
)

// The expected listeners are those that mosquitto 2.0.11 opens for these files.
func TestTranslations(t *testing.T) {
	for conf, want := range map[string]string{
		"":                                      "address: tcp://127.0.0.1:1883\n    sources: [anonymous]",
		"password_file pw":                      "password-file: pw\n    allow-anonymous: true",
		"port 1884;password_file pw":            "address: tcp://:1884\n    sources: [users]",
		"bind_address ::1;allow_anonymous true": "address: tcp://[::1]:1883",
		"max_connections 5;listener 1;allow_anonymous 1": "tcp://:1883\n    sources: [anonymous]\n" +
			"    connections: 5\n  - address: tcp://:1\n",
		"max_connections -1;" + open:                 "listeners:\n  - address: tcp://:1883\n    sources: [anonymous]\nlog",
		"\ufeff listener\t1 # c\r;allow_anonymous 1": "address: tcp://:1\n",
		open + "acl_file acl":                        "type: anonymous\n    acl-file: acl",
		open + "log_dest none":                       "enable: false",
		bridging:                                     "client-id: host.b",
		bridging + "address ::1:1884":                "- mqtt://h:1883\n      - mqtt://[::1]:1884",
		bridging + "bridge_capath /etc/ssl/certs/":   "- mqtts://h:1883",
		bridging + `topic "" in 2 here there`: "filter: \"\"\n        direction: in\n        qos: 2\n" +
			"        local-prefix: here\n        remote-prefix: there",
		"max_queued_messages 100;" + bridging:       "client-queues-only: true",
		"max_queued_bytes 100;" + bridging:          "client-queues-only: true",
		bridging + "bridge_cafile ca":               "tls-common-name: true",
		bridging + "connection b;address i;topic a": "b-2:",
	} {
		got, err := convert(t, conf)
		require.NoError(t, err, conf)
		require.Contains(t, got, want, conf)
	}
}

func TestWhatLimitsAccessIsNeverDropped(t *testing.T) {
	for conf, want := range map[string]string{
		open + "plugin dynsec.so":                         "main.conf:3: plugin: Shoal loads no plugins",
		open + "psk_hint h":                               "pre-shared",
		open + "psk_file pw":                              "pre-shared",
		open + "clientid_prefixes a":                      "ClientID",
		open + "allow_zero_length_clientid false":         "gives a ClientID",
		open + "bind_interface eth0":                      "binds to addresses",
		open + "listener_deny_anonymous true":             "no such directive",
		open + "acl_file\u00a0acl":                        `"acl_file\u00a0acl"`,
		open + "acl_file":                                 "no value",
		open + "acl_file missing":                         "--root",
		open + "acl_file acl;acl_file pw":                 "has it too",
		open + "allow_anonymous no":                       "true or false",
		open + "mount_point a":                            "slash",
		open + "max_qos 1;listener 2":                     "one value for all",
		open + "require_certificate true":                 "no TLS",
		open + "certfile crt":                             "no TLS",
		open + "per_listener_settings true":               "move it up",
		open + "topic a":                                  "belongs to a bridge",
		secure + "require_certificate true":               "needs cafile",
		secure + "use_identity_as_username true":          "needs require_certificate",
		secure + "ciphers HIGH:!aNULL":                    "expressions",
		secure + "ciphers PSK-AES128-CBC-SHA":             "none of these",
		secure + "tls_keyform engine":                     "PEM",
		bridging + "bridge_psk 00":                        "pre-shared",
		bridging + "bridge_require_ocsp true":             "OCSP",
		bridging + "bridge_certfile crt":                  "no TLS",
		bridging + "topic a sideways":                     "out, in or both",
		"listener 1883":                                   "lets nobody in",
		"allow_anonymous false":                           "lets nobody in",
		"listener 65536;allow_anonymous true":             "write a port",
		"max_connections 5;" + open:                       "default listener",
		"tls_version tlsv1.3;" + secure:                   "applies to no listener",
		"per_listener_settings true;acl_file acl;" + open: "applies to no listener",
	} {
		_, err := convert(t, conf)
		require.ErrorContains(t, err, want, conf)
	}
}

func TestPasswordsAreNotReported(t *testing.T) {
	_, err := convert(t, open+"remote_password sesame;remote_pasword sesame")
	require.Error(t, err)
	require.NotContains(t, err.Error(), "sesame")
}

func TestIncludedFiles(t *testing.T) {
	got, err := convert(t, "allow_anonymous true;listener 1;include_dir d;max_connections 7",
		"d/b.conf", "listener 4", "d/B.conf", "listener 3;include_dir nowhere", "d/a.conf",
		"listener 2", "d/c.conf.off", "nonsense")
	require.NoError(t, err)
	require.Equal(t, []string{"tcp://:1", "connections: 7", "tcp://:2", "tcp://:3", "tcp://:4"},
		regexp.MustCompile(`tcp://:\d|connections: \d`).FindAllString(got, -1))
	require.Contains(t, got, "d/B.conf:2: include_dir: it is not read")

	// An included file does not continue the listener of the main file.
	_, err = convert(t, "per_listener_settings true;"+open+"include_dir d", "d/a.conf", "acl_file acl")
	require.ErrorContains(t, err, "a.conf:1: acl_file: it applies to no listener")
}

func FuzzConvert(f *testing.F) {
	f.Add(secure + "ciphers A-B;persistent_client_expiration 1d;log_dest file x;log_type all")
	f.Add(bridging + `topic "" both 1 a b;notification_topic t;address a:1 b`)
	limits := parsertest.Limits{Fixed: 1 << 20, PerByte: 1000, Variants: 25}
	f.Fuzz(func(t *testing.T, conf string) {
		limits.Check(t, []byte(conf), func(data []byte) {
			conf := string(data)
			if strings.ContainsAny(conf, "/.") { // it would read other files of this machine
				return
			}
			if got, err := convert(t, conf); err == nil {
				require.Contains(t, got, "listeners:\n  - address: ")
			}
		})
	})
}

func TestPathsThatTheUnitHidesAreNoted(t *testing.T) {
	c := &converter{Options: Options{Dir: "/etc/shoal", DataDir: "/srv/shoal"}}
	c.settings.Sources = map[string]source{"users": {PasswordFile: "/home/pi/pw", ACLFile: "/homes/acl"}}
	c.noteUnit()
	notes := c.texts(c.notes)
	require.Len(t, notes, 2)
	require.Contains(t, notes[0], "hides /home/pi/pw from it")
	require.Contains(t, notes[1], "for /srv/shoal, change")
}

func TestBridgeThatEchoesIsNotedAtItsLine(t *testing.T) {
	const bridge = "connection far;address 127.0.0.1:18830;try_private false;"
	const second = "connection other;address 127.0.0.1:18831;try_private false;"
	for _, lines := range []string{"topic # both 1;", "topic a/# out;topic +/b in;"} {
		text, err := convert(t, bridge+lines)
		require.NoError(t, err)
		require.Contains(t, text, ":4: topic: with try_private false, the other broker sends")
		text, err = convert(t, bridge+lines+"bridge_protocol_version mqttv50")
		require.NoError(t, err)
		require.NotContains(t, text, "try_private")
		_, err = convert(t, bridge+lines+second+lines)
		require.ErrorContains(t, err, "could pass them to each other forever")
	}
	text, err := convert(t, bridge+"topic a/# out;topic b/# in")
	require.NoError(t, err)
	require.NotContains(t, text, "try_private")
	_, err = convert(t, bridge+"topic # both 1 a/;"+second+"topic # both 1 b/")
	require.NoError(t, err)
}

func TestDynamicSecurityNeedsTheDisk(t *testing.T) {
	users := filepath.Join(t.TempDir(), "users.json")
	require.NoError(t, os.WriteFile(users, []byte("{}"), 0o600))
	text, err := convert(t,
		"listener 1883;plugin mosquitto_dynamic_security.so;plugin_opt_config_file "+users)
	require.NoError(t, err)
	require.Contains(t, text, "storage: disk\n")
}
