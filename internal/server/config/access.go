package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/topics"
)

// The names of the sources that the file need not define.
const (
	// Anonymous accepts all clients, and allows everything.
	Anonymous = "anonymous"
	// Default is the source that the keys of the section auth describe.
	Default = "default"
)

// SourcesOf returns the names of the sources that a listener asks. own are those that it names.
// The result is empty if the file has sources, and does not say which apply.
func (l *Loaded) SourcesOf(own []string) []string {
	switch {
	case len(own) > 0:
		return own
	case len(l.MQTT.Sources) > 0:
		return l.MQTT.Sources
	case l.Auth.isSource():
		return []string{Default}
	case len(l.Sources) > 0:
		return nil
	}
	return []string{Anonymous}
}

// IsLocalOnly reports whether nobody has said who may use a listener. Such a listener admits only
// the clients on this machine, and those with a certificate. own are the sources that it names.
func (l *Loaded) IsLocalOnly(own []string) bool {
	isOpened := l.Given("auth.way")
	if l.Given("auth.allow-anonymous") {
		isOpened = l.Auth.AllowAnonymous
	}
	return len(own) == 0 && len(l.MQTT.Sources) == 0 && l.Auth.AcceptsAll() && !isOpened
}

// AcceptsAll reports whether the listeners of the section mqtt verify no client.
func (l *Loaded) AcceptsAll() bool {
	return !slices.ContainsFunc(l.SourcesOf(nil), l.verifies) && len(l.SourcesOf(nil)) > 0
}

func (l *Loaded) verifies(source string) bool {
	if n := find(l.Sources, source); n != nil {
		return n.Verifies()
	}
	return source == Default && !l.Auth.AcceptsAll()
}

// onlyListed closes the default listeners of a file that lists its own.
func (l *Loaded) onlyListed() {
	if len(l.Listeners) == 0 {
		return
	}
	if !l.Given("mqtt.tcp") {
		l.MQTT.TCP = ""
	}
	if !l.Given("mqtt.ws") {
		l.MQTT.WS = ""
	}
}

// access checks the sources, and which listener asks which.
func (v *validator) access() {
	l := v.l
	v.each("sources", l.Sources)
	if n := find(l.Sources, Anonymous); n != nil && n.Verifies() {
		v.bad("sources."+Anonymous, "this name is for a source of the type anonymous; choose another")
	}
	if find(l.Sources, Default) != nil && l.Auth.isSource() {
		v.bad("sources."+Default, "the section auth is the source of this name; choose another")
	}
	used := slices.Clone(v.asked("mqtt.sources", l.MQTT.Sources))
	if l.MQTT.TCP+l.MQTT.WS+l.MQTT.QUIC != "" {
		if len(l.SourcesOf(nil)) == 0 {
			v.bad("sources", "say which listener asks them: add listeners with the key sources, or "+
				"set mqtt.sources for mqtt.tcp, mqtt.ws and mqtt.quic")
		}
		v.certified("mqtt.sources", l.SourcesOf(nil), l.MQTT.TLS.CACert != "")
		used = append(used, l.SourcesOf(nil)...)
	}
	for i := range l.Listeners {
		used = append(used, v.listenerAccess(fmt.Sprintf("listeners[%d]", i), &l.Listeners[i])...)
	}
	for _, n := range l.Sources {
		if s, ok := n.Settings.(*SCRAMSource); ok {
			used = append(used, s.Source)
		}
	}
	for _, n := range l.Sources {
		if !slices.Contains(used, n.Name) {
			v.warn("sources."+n.Name, "no listener asks it")
		}
	}
	if l.Auth.AllowAnonymous && !l.Auth.isSource() && !slices.Contains(used, Anonymous) {
		v.warn("auth.allow-anonymous", "it has no effect on a listener with sources; add %s to those",
			Anonymous)
	}
	if l.Auth.isSource() && !slices.Contains(used, Default) {
		v.bad(v.firstSet("auth.password-file", "auth.acl-file", "auth.way"),
			"no listener would ask it; add %s to the sources of a listener, or remove it", Default)
	}
}

// listenerAccess checks who may use a listener, and returns the sources that it asks.
func (v *validator) listenerAccess(path string, e *Listener) []string {
	sources := v.l.SourcesOf(v.asked(path+".sources", e.Sources))
	if len(sources) == 0 {
		v.bad(path, "say which sources it asks, such as sources: [%s], or sources: [%s] for all clients",
			v.l.Sources[0].Name, Anonymous)
	}
	scheme, _, _ := strings.Cut(e.Address, "://")
	v.certified(path+".sources", sources, e.TLS.OrElse(v.l.MQTT.TLS).CACert != "" &&
		slices.Contains([]string{"tls", "wss", "quic"}, scheme))
	if m := e.MountPoint; m != "" && (m[0] == '$' || topics.ValidateName(m) != nil) {
		v.bad(path+".mount-point", "a mount point is a topic without wildcards, and without $ in front")
	}
	if e.Connections < 0 {
		v.bad(path+".connections", "it must not be negative; 0 means no limit")
	}
	return sources
}

// asked checks the names of sources in a key, and returns them.
func (v *validator) asked(path string, names []string) []string {
	implied := []string{Anonymous}
	if v.l.Auth.isSource() {
		implied = append(implied, Default)
	}
	for i, name := range names {
		switch {
		case !slices.Contains(implied, name) && find(v.l.Sources, name) == nil:
			known := slices.Clone(implied)
			for _, n := range v.l.Sources {
				known = append(known, n.Name)
			}
			v.bad(path, "there is no source %q; there are %s", redact.Word(name),
				strings.Join(known, ", "))
		case i < len(names)-1 && !v.l.verifies(name):
			v.bad(path, "%s accepts all clients, so %s would never be asked; put it last", name,
				redact.Word(names[i+1]))
		}
	}
	return names
}

// certified checks that a listener verifies certificates if one of its sources needs them.
func (v *validator) certified(path string, sources []string, verified bool) {
	for _, name := range sources {
		if n := find(v.l.Sources, name); n != nil && n.Type == "certificate" && !verified {
			v.bad(path, "the source %s needs the certificates of clients; give the listener TLS "+
				"with ca-cert", name)
		}
	}
}
