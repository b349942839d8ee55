package mosquittoconf

import (
	"cmp"
	"strings"
)

// scope says to which section a directive belongs.
type scope int

const (
	ofBroker   scope = iota + 1
	ofSecurity       // the broker, or a listener with per_listener_settings
	ofListener
	ofNamedListener // like ofListener, but it does not open the default listener
	ofBridge
)

// scopes has all directives of mosquitto 2.0 and 2.1.
var scopes = func() map[string]scope {
	all := make(map[string]scope)
	for scope, names := range map[scope]string{
		ofBroker: `allow_duplicate_messages autosave_interval autosave_on_changes
			check_retain_source clientid_prefixes connection connection_messages include_dir
			listener log_dest log_facility log_timestamp log_timestamp_format log_type
			max_inflight_bytes max_inflight_messages max_keepalive max_packet_size
			max_queued_bytes max_queued_messages
			memory_limit message_size_limit per_listener_settings persistence persistence_file
			persistence_location persistent_client_expiration pid_file queue_qos0_messages
			retain_available retry_interval set_tcp_nodelay store_clean_interval sys_interval
			upgrade_outgoing_qos user websockets_headers_size websockets_log_level
			enable_control_api global_max_clients global_max_connections global_plugin
			packet_buffer_size plugin_load retain_expiry_interval`,
		ofSecurity: `acl_file allow_anonymous allow_zero_length_clientid auth_opt_* auth_plugin
			auth_plugin_deny_special_chars auto_id_prefix password_file psk_file`,
		ofListener: `bind_address bind_interface cafile capath certfile ciphers ciphers_tls1.3 crlfile
			dhparamfile http_dir keyfile max_connections max_qos max_topic_alias mount_point port
			protocol psk_hint require_certificate socket_domain tls_engine tls_engine_kpass_sha1
			tls_keyform tls_version use_identity_as_username use_subject_as_username
			use_username_as_clientid`,
		ofNamedListener: `accept_protocol_versions disable_client_cert_date_checks
			enable_proxy_protocol listener_allow_anonymous listener_auto_id_prefix
			max_topic_alias_broker plugin_use proxy_protocol_v2_require_tls websockets_origin`,
		ofBridge: `address bridge_alpn bridge_attempt_unsubscribe bridge_bind_address bridge_cafile
			bridge_capath bridge_certfile bridge_identity bridge_insecure bridge_keyfile
			bridge_max_packet_size bridge_outgoing_retain bridge_protocol_version bridge_psk
			bridge_require_ocsp bridge_tls_version cleansession idle_timeout keepalive_interval
			local_cleansession local_clientid local_password local_username notification_topic
			notifications notifications_local_only remote_clientid remote_password remote_username
			restart_timeout round_robin start_type threshold topic try_private
			bridge_ciphers bridge_ciphers_tls1.3 bridge_max_topic_alias bridge_receive_maximum
			bridge_reload_type bridge_session_expiry_interval bridge_tcp_keepalive
			bridge_tcp_user_timeout bridge_tls_use_os_certs`,
	} {
		for name := range strings.FieldsSeq(names) {
			all[name] = scope
		}
	}
	return all
}()

var aliases = map[string]string{
	"addresses": "address", "clientid": "remote_clientid", "username": "remote_username",
	"password": "remote_password", "plugin": "auth_plugin", "maximum_qos": "max_qos",
	"retained_persistence": "persistence",
}

// nameOf returns the name that a directive has in scopes.
func nameOf(written string) string {
	if strings.HasPrefix(written, "auth_opt_") || strings.HasPrefix(written, "plugin_opt_") {
		return "auth_opt_*"
	}
	return cmp.Or(aliases[written], written)
}

const (
	alwaysSaved  = "nothing to do: Shoal stores a message before it acknowledges it"
	ownLog       = "Shoal's log always has the time; log.format chooses text or json"
	alwaysOn     = "a bridge of Shoal is always connected, and tries again by itself"
	noLocalUser  = "nothing to do: a bridge needs no user on its own broker"
	obsolete     = "nothing to do: mosquitto 2.0 does not have it either"
	ownSuites    = "the bridge offers the secure suites of Go, and the other broker chooses"
	ownKeepAlive = "the bridge notices a dead connection by its keep-alive; keep that short"
	noListener   = "it applies to no listener, as in mosquitto; move it behind the line listener"
)

// harmless has the directives that limit nobody's access, with the note for a line that is left
// over.
var harmless = map[string]string{
	"allow_duplicate_messages": "a client gets one copy of a message, also if several of its " +
		"subscriptions match",
	"autosave_interval": alwaysSaved, "autosave_on_changes": alwaysSaved,
	"include_dir":   "it is not read, because mosquitto reads it only in the main file",
	"log_facility":  "Shoal logs to standard error, which systemd passes to the journal",
	"log_timestamp": ownLog, "log_timestamp_format": ownLog,
	"pid_file":       "Shoal writes none; let systemd or the container watch the process",
	"user":           "Shoal does not change its user; start it as that user, as its unit does",
	"retry_interval": obsolete, "store_clean_interval": obsolete,
	"set_tcp_nodelay":         "nothing to do: Shoal always sets it",
	"websockets_headers_size": "nothing to do: Shoal accepts large headers",
	"websockets_log_level":    "failed handshakes are always logged; log.level debug shows more",
	"auth_opt_*":              "it belongs to a plugin, which Shoal does not load",

	"auth_plugin_deny_special_chars": "it belongs to a plugin, which Shoal does not load",

	"http_dir":    "Shoal serves no files; use a web server for them",
	"dhparamfile": "nothing to do: Shoal has ECDHE instead of DHE",
	"protocol":    noListener, "max_topic_alias": noListener, "auto_id_prefix": noListener,
	"max_connections": noListener,

	"enable_control_api":     "Shoal has no $CONTROL topics; use shoalctl or the HTTP API",
	"packet_buffer_size":     "nothing to do: Shoal chooses its buffers, and accepts large headers",
	"retain_expiry_interval": "nothing to do: Shoal removes expired retained messages by itself",
	"max_topic_alias_broker": "Shoal chooses the number of aliases that it sends by itself",
	"websockets_origin":      "it has no effect without protocol websockets, as in mosquitto",

	"bridge_ciphers": ownSuites, "bridge_ciphers_tls1.3": ownSuites,
	"bridge_tcp_keepalive": ownKeepAlive, "bridge_tcp_user_timeout": ownKeepAlive,
	"bridge_max_topic_alias": "the bridge lets the other broker use no aliases",
	"bridge_receive_maximum": "the bridge takes up to 1,024 messages at a time",
	"bridge_reload_type":     "a reload always restarts a bridge that has changed",

	"bridge_attempt_unsubscribe": "the bridge does not unsubscribe; after you remove a topic, " +
		"start it once with clean-start",
	"bridge_bind_address":    "the system chooses the address; add a route for the other broker",
	"bridge_max_packet_size": "with version 5, the bridge keeps to the other broker's own limit",
	"local_cleansession":     "a bridge always keeps its messages while the other broker is offline",
	"local_password":         noLocalUser, "local_username": noLocalUser,
	"idle_timeout": alwaysOn, "threshold": alwaysOn, "restart_timeout": alwaysOn,
	"round_robin": "the bridge tries its addresses in turn, and stays with the one that works",
}

const (
	noPSK    = "Shoal has no TLS with pre-shared keys; use certificates, or passwords over TLS"
	noEngine = "Shoal reads its key from a PEM file; make a new key, or end TLS in a proxy"
)

// remedies say what to do about a directive that is left over, and is not harmless.
var remedies = map[string]string{
	"auth_plugin": "Shoal loads no plugins, and converts only those of mosquitto for users and " +
		"rules. Convert with a password_file instead, and then replace its source by one of the type " +
		"http, jwt, ldap, mysql, postgres or redis",
	"clientid_prefixes": "Shoal does not admit clients by their ClientID; give them passwords",
	"bind_interface":    "Shoal binds to addresses; write that of the interface in the line listener",
	"psk_file":          noPSK, "psk_hint": noPSK, "bridge_psk": noPSK, "bridge_identity": noPSK,
	"tls_engine": noEngine, "tls_engine_kpass_sha1": noEngine,
}

// reportRest notes or refuses each line that the translation has not taken.
func (c *converter) reportRest() {
	for _, l := range c.lines {
		switch scope := scopes[l.name]; {
		case l.taken:
		case harmless[l.name] != "":
			c.note(l, "%s", harmless[l.name])
		case remedies[l.name] != "":
			c.refuse(l, "%s", remedies[l.name])
		case scope == 0:
			c.refuse(l, "mosquitto 2.1 has no such directive, so it may be one that limits access")
		case scope == ofListener || scope == ofSecurity:
			c.refuse(l, noListener)
		default:
			c.refuse(l, "it cannot be translated here; remove it")
		}
	}
}
