package config

// DeadKey is a key or a flag that is accepted but has no effect. Where is its position.
type DeadKey struct{ Key, Where, Reason string }

// deadKeys are the keys of comqtt's files, including those of older releases, that have no effect
// in Shoal, with the reason. If a file contains them, the program logs this once when it starts.
var deadKeys = map[string]string{
	"mqtt.options.client-write-buffer-size":                                "a connection has a buffer only while there is something to write",
	"mqtt.options.client-read-buffer-size":                                 "a connection has a buffer only while there is something to read",
	"mqtt.options.inline-client":                                           "the in-process client is always available",
	"mqtt.options.fan-pool-size":                                           "messages do not pass through worker pools",
	"mqtt.options.fan-pool-queue-size":                                     "messages do not pass through worker pools",
	"mqtt.options.capabilities.maximum-message-expiry-interval":            "use limits.message-expiry-maximum",
	"mqtt.options.capabilities.maximum-client-writes-pending":              "use limits.queued-messages and limits.queued-bytes",
	"mqtt.options.capabilities.server-keep-alive":                          "use limits.keep-alive-maximum",
	"mqtt.options.capabilities.compatibilities.obscure-not-authorized":     "clients always get the exact reason code",
	"mqtt.options.capabilities.compatibilities.passive-client-disconnect":  "the broker always closes a connection after it has sent a DISCONNECT",
	"mqtt.options.capabilities.compatibilities.always-return-response":     "Response Information is sent only to clients that request it",
	"mqtt.options.capabilities.compatibilities.restore-sys-info-restart":   "the counters in $SYS always start at 0 when the server starts",
	"mqtt.options.capabilities.compatibilities.noinheritedpropertiesonack": "acknowledgements never contain the properties of the message",
	"cluster.discovery-way":                                                "the nodes always find each other by gossip",
	"cluster.queue-depth":                                                  "the queues between nodes have fixed limits",
	"cluster.raft-impl":                                                    "there is only one implementation of raft",
	"cluster.inbound-pool-size":                                            "messages do not pass through worker pools",
	"cluster.outbound-pool-size":                                           "messages do not pass through worker pools",
	"cluster.inout-pool-nonblocking":                                       "messages do not pass through worker pools",
	"cluster.nodes-file-dir":                                               "the list of nodes is in the replicated log",
	"cluster.http-port":                                                    "the nodes ask each other over their gRPC connections",
	"cluster.tags":                                                         "the nodes exchange the necessary information by themselves",
	"log.caller":                                                           "log messages do not contain a source position",
	"log.localtime":                                                        "the names of rotated files always contain the local time",
	"log.sampler":                                                          "the broker itself summarises repeated messages",
	"log.thirdparty-file":                                                  "all messages are written to the same log",
}

// deadFlags are flags that are accepted but have no effect, with the reason.
var deadFlags = map[string]string{"nodes-file-dir": deadKeys["cluster.nodes-file-dir"]}

// removedKeys are refused, as keys and as environment variables, with what replaces them.
var removedKeys = map[string]string{
	"limits.per-tenant":       "give the users a tenant, and set tenants.defaults (docs/access.md#tenants)",
	"limits.tenant-separator": "give the users a tenant (docs/access.md#tenants)",
}

// movedKeys maps keys of comqtt's older files to the current ones.
var movedKeys = map[string]string{
	"auth-way": "auth.way", "auth-datasource": "auth.datasource",
	"auth-path": "auth.conf-path",
}
