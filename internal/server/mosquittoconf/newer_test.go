package mosquittoconf

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// These are the tests of what mosquitto 2.1 has added.

func TestEachDirectiveOfTheNewestManualIsKnown(t *testing.T) {
	list, err := os.ReadFile("testdata/directives.txt")
	require.NoError(t, err)
	names := strings.Split(strings.TrimSpace(string(list)), "\n")[1:]
	require.Greater(t, len(names), 110)
	for _, name := range names {
		assert.NotZero(t, scopes[nameOf(name)], name)
	}
}

const (
	passwordPlugin = " /usr/lib/mosquitto_password_file.so;plugin_opt_password_file pw;"
	aclPlugin      = " /usr/lib/mosquitto_acl_file.so;plugin_opt_acl_file acl;"
	dynamicPlugin  = " /usr/lib/mosquitto_dynamic_security.so;plugin_opt_config_file ca;"
	webSocket      = open + "protocol websockets;"
)

func TestNewerTranslations(t *testing.T) {
	const (
		openListener   = "\n    sources: [anonymous]"
		closedListener = "\n    sources: [users]"
	)
	for conf, want := range map[string][]string{
		"per_listener_settings true;listener 1;listener_allow_anonymous true": {":1" + openListener},
		"listener 1;listener_allow_anonymous true;allow_anonymous false":      {":1" + openListener},
		"allow_anonymous true;password_file pw;listener 1;listener_allow_anonymous false;listener 2": {
			":1" + closedListener, "users:\n    type: mosquitto\n    password-file: pw\n  users-2:",
			"allow-anonymous: true",
		},
		"plugin" + passwordPlugin + "plugin" + aclPlugin + "listener 1": {
			":1" + closedListener, "password-file: pw\n    acl-file: acl",
		},
		"per_listener_settings true;global_plugin" + passwordPlugin + "listener 1;listener 2;acl_file acl": {
			":1" + closedListener, "users-2:\n    type: mosquitto\n    password-file: pw\n    acl-file: acl",
		},
		"listener 1;listener_allow_anonymous true;plugin_load p" + passwordPlugin + "listener 2;plugin_use p": {
			":1" + openListener, ":2" + closedListener,
		},
		"plugin_load d" + dynamicPlugin + "listener 1;plugin_use d;listener 2;listener_allow_anonymous true": {
			":1\n    sources: [builtin]", ":2" + openListener,
		},
		"listener 1;global_plugin" + dynamicPlugin + "plugin mosquitto_persist_sqlite.so;plugin_opt_sync off": {
			":1\n    sources: [builtin]", "does not read its database",
		},
		open + "plugin_load s mosquitto_persist_sqlite.so":                 {"storage: disk"},
		open + "listener_auto_id_prefix a-":                                {"auto-id-prefix: a-"},
		open + "accept_protocol_versions 5, 4":                             {"minimum-protocol-version: 4"},
		open + "accept_protocol_versions 3,4,5;listener 2":                 {":2"},
		open + "enable_proxy_protocol 2":                                   {"trusted-proxies: [0.0.0.0/0, '::/0']"},
		open + "global_max_clients 7":                                      {"total:\n    sessions: 7"},
		open + "global_max_connections 7":                                  {"limits:\n  connections: 7"},
		open + "persistent_client_expiration 90s":                          {"maximum-session-expiry-interval: 90"},
		open + "log_dest android":                                          {"standard error"},
		open + "listener 9;protocol http_api;http_dir d":                   {"is left out", "[anonymous]\nlog"},
		webSocket + "websockets_origin http://[::1]:80":                    {`- http://\[::1]:80`},
		"allow_anonymous true;listener 9001 127.0.0.1;protocol websockets": {"mqtt.ws-origins", "X-Forwarded-For"},
		webSocket + "websockets_origin null":                               {`- "null"`},
		bridging + "bridge_tls_use_os_certs true":                          {"- mqtts://h:1883"},
		bridging + "bridge_tls_use_os_certs false":                         {"- mqtt://h:1883"},
		bridging + "bridge_session_expiry_interval 0x10":                   {"session-expiry: 16s"},
		secure + "disable_client_cert_date_checks true":                    {"renew"},
		secure + "disable_client_cert_date_checks false":                   {"tls://"},
		open + "proxy_protocol_v2_require_tls false":                       {"tcp://"},
	} {
		got, err := convert(t, conf)
		if assert.NoError(t, err, conf) {
			for _, part := range want {
				assert.Contains(t, got, part, conf)
			}
		}
	}
}

func TestNewerLimitsOfAccessAreNeverDropped(t *testing.T) {
	for conf, want := range map[string]string{
		open + "listener_allow_anonymous false":                "lets nobody in",
		"listener_allow_anonymous true;listener 1":             "behind the line listener",
		"plugin_use p;" + open:                                 "behind the line listener",
		open + "plugin_use p":                                  "no plugin_load",
		open + "plugin_load p" + passwordPlugin:                "no listener uses",
		open + "plugin_load p":                                 "a name and a path",
		open + "plugin_load p" + aclPlugin + "plugin_load p x": "has this name",
		open + "plugin_load p other.so;plugin_use p":           "loads no plugins",
		open + "global_plugin other.so":                        "loads no plugins",
		open + "plugin mosquitto_password_file.so":             "needs plugin_opt_password_file",
		open + "plugin mosquitto_acl_file.so;plugin" + passwordPlugin + "plugin_opt_acl_file acl": "needs plugin_opt_acl_file",
		open + "acl_file pw;plugin" + aclPlugin:                                                   "has it too",
		open + "plugin" + passwordPlugin + "plugin" + dynamicPlugin:                               "cannot be combined",
		open + "accept_protocol_versions 3,4":                                                     "oldest version",
		open + "accept_protocol_versions 5;listener 2":                                            "one value for all",
		open + "proxy_protocol_v2_require_tls true":                                               "let the proxy",
		"allow_anonymous true;listener 0 s;enable_proxy_protocol 2":                               "Unix socket",
		"listener 9;protocol http_api":                                                            "no listener for MQTT",
		webSocket + "websockets_origin http://a;listener 2;protocol websockets":                   "one value for all",
	} {
		_, err := convert(t, conf)
		assert.ErrorContains(t, err, want, conf)
	}
}
