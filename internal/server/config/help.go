package config

import (
	"fmt"
	"reflect"
	"strings"
)

const helpWidth = 100

// help returns the text that -h writes.
func (l *Loaded) help() string {
	var b strings.Builder
	b.WriteString(l.Program.Usage)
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
			if leaf.flag == "" || !l.Program.has(leaf.only) || groupOf(leaf.path) != group.prefix {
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
