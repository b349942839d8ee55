package config

import (
	"crypto/sha256"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/yamlfile"
)

// Named is a source of users, a bridge or a stream. Two that are deeply equal behave the same.
type Named struct {
	Name, Type string
	// Settings points to the struct that belongs to Type; see types.
	Settings Settings
	// Blacklist is the file of auth.blacklist-path, which is asked before the source.
	Blacklist string

	tlsFiles [sha256.Size]byte // a digest of the certificates and keys that Settings names
}

// Settings are the keys of one type of source or bridge.
type Settings interface{ validate(v *validator) }

// namedType is a value of the key type, with the struct of its keys.
type namedType struct {
	name     string
	settings reflect.Type
}

// types has the types of the sections sources and bridges. Streams have no key type.
var types = map[string][]namedType{
	"sources": {
		{"anonymous", reflect.TypeFor[AnonymousSource]()},
		{"builtin", reflect.TypeFor[BuiltinSource]()},
		{"file", reflect.TypeFor[FileSource]()},
		{"mosquitto", reflect.TypeFor[MosquittoSource]()},
		{"ledger", reflect.TypeFor[LedgerSource]()},
		{"certificate", reflect.TypeFor[CertificateSource]()},
		{"jwt", reflect.TypeFor[JWTSource]()},
		{"ldap", reflect.TypeFor[LDAPSource]()},
		{"http", reflect.TypeFor[HTTPSource]()},
		{"redis", reflect.TypeFor[RedisSource]()},
		{"mysql", reflect.TypeFor[MySQLSource]()},
		{"postgres", reflect.TypeFor[PostgresSource]()},
		{"scram", reflect.TypeFor[SCRAMSource]()},
	},
	"bridges": {
		{"mqtt", reflect.TypeFor[MQTTBridge]()},
		{"kafka", reflect.TypeFor[KafkaBridge]()},
		{"webhook", reflect.TypeFor[BridgeWebhook]()},
		{"postgres", reflect.TypeFor[PostgresBridge]()},
	},
	"streams": {{"", reflect.TypeFor[Stream]()}},
}

func hasTypes(section string) bool { return types[section][0].name != "" }

func typeNames(section string) (names []string) {
	for _, t := range types[section] {
		names = append(names, t.name)
	}
	return names
}

const (
	namePattern = `^[a-zA-Z0-9_-]{1,64}$`
	mostNamed   = 1000
)

var validName = regexp.MustCompile(namePattern)

// named decodes the section sources, bridges or streams, and keeps the order of the file.
func (d *decoder) named(n *yaml.Node, v reflect.Value, f field) {
	if n.Kind != yaml.MappingNode || len(n.Content) > 2*mostNamed {
		example := "filters: [devices/#]"
		if hasTypes(f.path) {
			example = "type: " + types[f.path][0].name
		}
		d.problem(n, "%s must have up to %d names, each with its keys, as in %[1]s: {NAME: {%[3]s}}",
			f.path, mostNamed, example)
		return
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], resolve(n.Content[i+1])
		path := join(f.path, key.Value)
		switch {
		case !validName.MatchString(key.Value):
			d.problem(key, "%s: a name has up to 64 letters, digits, hyphens and underscores", f.path)
		case d.first(key, path):
			d.note(key, field{path: path})
			if one, ok := d.typed(key, value, f.path); ok {
				v.Set(reflect.Append(v, reflect.ValueOf(one)))
			}
		}
	}
	d.note(n, f)
}

// typed decodes one source or bridge. Its key type says which other keys there are.
func (d *decoder) typed(name, n *yaml.Node, section string) (Named, bool) {
	path := join(section, name.Value)
	if !hasTypes(section) {
		return d.settings(name.Value, n, path, types[section][0])
	}
	names := typeNames(section)
	rest := &yaml.Node{Kind: yaml.MappingNode}
	var word *yaml.Node
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if key := n.Content[i]; key.Value != "type" {
			rest.Content = append(rest.Content, key, n.Content[i+1])
		} else if d.first(key, path+".type") {
			word = resolve(n.Content[i+1])
		}
	}
	if word == nil || yamlfile.IsNull(word) {
		d.problem(name, "%s needs the key type, with one of %s", path, strings.Join(names, ", "))
		return Named{}, false
	}
	at := slices.Index(names, spelled(word.Value, names...))
	if at < 0 {
		d.problem(word, "%s.type: %q is not one of %s", path, redact.Word(word.Value),
			strings.Join(names, ", "))
		return Named{}, false
	}
	d.note(word, field{path: path + ".type"})
	return d.settings(name.Value, rest, path, types[section][at])
}

// settings decodes the keys of a type.
func (d *decoder) settings(name string, n *yaml.Node, path string, t namedType) (Named, bool) {
	v := reflect.New(t.settings)
	setDefaults(v.Elem())
	d.section(n, v.Elem(), path)
	settings, ok := v.Interface().(Settings)
	return Named{Name: name, Type: t.name, Settings: settings}, ok
}

// leaves returns the keys of n, which is in the given section.
func (n *Named) leaves(section string, lists bool) []leaf {
	path := join(section, n.Name)
	keys := walk(reflect.ValueOf(n.Settings).Elem(), path, "", lists)
	if !hasTypes(section) {
		return keys
	}
	kind := leaf{field{path: path + ".type", key: "type", is: "type"}, reflect.ValueOf(&n.Type).Elem()}
	return append([]leaf{kind}, keys...)
}

// each checks the sources or the bridges in the file.
func (v *validator) each(section string, all []Named) {
	for _, n := range all {
		v.within(join(section, n.Name), n.Settings)
	}
}

// within checks the keys of a section, which s names without the path of the section.
func (v *validator) within(path string, s Settings) {
	inner := &validator{
		l: v.l, leaves: walk(reflect.ValueOf(s).Elem(), "", "", true),
		origins: v.origins, section: v.section + path + ".",
		givenBy: func(key string) string { return v.givenBy(strings.TrimSuffix(join(path, key), ".")) },
	}
	s.validate(inner)
	v.errs = append(v.errs, inner.errs...)
}

// withTLSFiles returns all with the digests of their certificates, so that a reload notices a
// renewed one.
func withTLSFiles(all []Named) []Named {
	for i := range all {
		h := sha256.New()
		for _, l := range leaves(all[i].Settings) {
			if l.is == "path" && strings.HasPrefix(l.key, "tls-") {
				data, _ := os.ReadFile(l.value.String()) // it was checked, or is not set
				_, _ = fmt.Fprintf(h, "%d %s", len(data), data)
			}
		}
		h.Sum(all[i].tlsFiles[:0])
	}
	return all
}

// find returns the one with a name, or nil.
func find(all []Named, name string) *Named {
	if i := slices.IndexFunc(all, func(n Named) bool { return n.Name == name }); i >= 0 {
		return &all[i]
	}
	return nil
}
