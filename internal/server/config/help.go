package config

import (
	"fmt"
	"reflect"
	"strings"
)

const helpWidth = 100

// Usage is the text above the flags in -h.
const Usage = `Shoal, an MQTT broker: alone, or as a node of a cluster.
Only clients on this machine get in, unless -password-file, -allow-anonymous or a file says more.

  shoal
        A single broker on port 1883, with its dashboard on http://127.0.0.1:8080.

  shoal -node-name c01 -raft-bootstrap
  shoal -node-name c02 -gossip-port 7947 -members localhost:7946 \
        -tcp :1885 -ws :1886 -http :8081
  shoal -node-name c03 -gossip-port 7948 -members localhost:7946 \
        -tcp :1887 -ws :1888 -http :8082
        Three nodes on one machine. Any setting of the cluster makes the program a node.

  shoal -conf shoal.yml
        The settings are in a file, which may be one of comqtt.

The data is in the directory "data", unless -data-dir names another or -storage says memory.
shoalctl and the dashboard use the token that the first start writes to DATA-DIR/operator.token.

Nodes on several machines need the same secret: "shoalctl secret FILE" makes one for -secret-file.
`

// help returns the text that -h writes.
func help() string {
	var b strings.Builder
	b.WriteString(Usage)
	b.WriteString("\nCommands:\n")
	for _, f := range [][2]string{
		{"conf FILE", "read the settings from a YAML file, which may be one of comqtt"},
		{"check", "check the settings and the files that they name, and exit"},
		{"print-config", "print all settings and where each comes from, and exit"},
		{"version", "print the version, and exit"},
		{"hash-password", "read a password from standard input, print its hash for a users file, and exit"},
		{"hash-scram", "the same, with a hash that also works with a source of the type scram"},
	} {
		writeFlag(&b, f[0], f[1])
	}
	defaults := Config{}
	setDefaults(reflect.ValueOf(&defaults).Elem())
	for _, group := range groups {
		section := ""
		for _, leaf := range leaves(&defaults) {
			if leaf.flag == "" || groupOf(leaf.path) != group.prefix {
				continue
			}
			doc := leaf.doc
			if leaf.def != "" && leaf.def != "false" {
				doc += " (default " + leaf.def + ")"
			}
			name := leaf.flag
			if leaf.value.Kind() != reflect.Bool {
				name += " " + placeholder(leaf)
			}
			if section == "" {
				section = group.title
				b.WriteString("\n" + section + ":\n")
			}
			writeFlag(&b, name, doc)
		}
	}
	b.WriteString("\nEach key of the file is also an environment variable: mqtt.tcp is SHOAL_MQTT_TCP. A flag\n" +
		"overrides the environment, which overrides the file.\n\n" +
		"Exit status: 0 stopped by a signal, or -check found no mistake; 1 failure; 2 mistake in the\n" +
		"flags, the environment or the file; 130 stopped at once by a second signal.\n")
	return b.String()
}

var groups = []struct{ prefix, title string }{
	{"mqtt", "Clients"},
	{"auth", "Who may connect"},
	{"cluster", "The cluster"},
	{"", "Storage and stopping"},
	{"redis", "Redis, with -storage redis"},
	{"log", "The log"},
}

func groupOf(path string) string {
	section, _, nested := strings.Cut(path, ".")
	if !nested {
		return ""
	}
	return section
}

func placeholder(l leaf) string {
	switch {
	case l.is == "dir" || l.is == "path":
		return "PATH"
	case strings.Contains(l.doc, "address"):
		return "ADDRESS"
	case l.value.Kind() == reflect.Int:
		return "N"
	case strings.Contains(l.doc, "how long"):
		return "TIME"
	}
	return "VALUE"
}

func writeFlag(b *strings.Builder, name, doc string) {
	fmt.Fprintf(b, "  -%s\n", name)
	const indent = "        "
	line := indent
	for word := range strings.FieldsSeq(doc) {
		if len(line)+1+len(word) > helpWidth {
			b.WriteString(line + "\n")
			line = indent
		}
		if line != indent {
			line += " "
		}
		line += word
	}
	b.WriteString(line + "\n")
}
