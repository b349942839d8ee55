package config

import (
	"maps"
	"reflect"
	"slices"
	"strings"
)

// forClients are the keys and sections that concern only nodes that serve clients.
var forClients = []string{
	"mqtt.tcp", "mqtt.ws", "mqtt.quic", "mqtt.tls", "mqtt.sources", "listeners", "auth", "sources",
	"bridge-way", "bridge-path", "bridges", "rules", "delayed", "rewrites", "subscriptions",
	"opentelemetry", "redis", "storage-url-file", "cluster.server-reference", "tenants", "streams",
	"origin", "sparkplug",
}

// reduceToWitness takes from the settings of a witness what concerns clients. So the witness can
// have the file of the other nodes, without the certificates and other files that it names.
func (l *Loaded) reduceToWitness() {
	if !l.IsNode || !l.Cluster.Witness {
		return
	}
	var defaults Config
	setDefaults(reflect.ValueOf(&defaults).Elem())
	defaults.MQTT.TCP, defaults.MQTT.WS = "", ""
	for _, key := range forClients {
		valueAt(&l.Config, key).Set(valueAt(&defaults, key))
		where := ""
		for _, path := range slices.Sorted(maps.Keys(l.origins)) {
			if path == key || strings.HasPrefix(path, key+".") || strings.HasPrefix(path, key+"[") {
				if where == "" {
					where = l.origins[path]
				}
				delete(l.origins, path)
			}
		}
		if where != "" {
			l.Dead = append(l.Dead, DeadKey{key, where, "this node is a witness, and serves no clients"})
		}
	}
}

// valueAt returns the field of a key or section.
func valueAt(c *Config, path string) reflect.Value {
	v := reflect.ValueOf(c).Elem()
	for key := range strings.SplitSeq(path, ".") {
		fields := fieldsOf(v.Type(), "")
		i := slices.IndexFunc(fields, func(f field) bool { return f.key == key })
		v = v.FieldByIndex(fields[i].index)
	}
	return v
}
