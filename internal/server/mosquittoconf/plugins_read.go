package mosquittoconf

import (
	"regexp"
	"strings"
)

// mosquitto 2.1 has plugins that do what password_file and acl_file do. The option with their file
// becomes that directive here, so the rest of the translation need not know them.

var (
	filePlugin   = regexp.MustCompile(`mosquitto[-_](password|acl)[-_]file[^/\\]*$`)
	sqlitePlugin = regexp.MustCompile(`persist[-_]sqlite[^/\\]*$`)
)

// plugin is a line that loads a plugin.
type plugin struct {
	head *line
	to   *section // gets its options
	// directive is password_file or acl_file if the plugin replaces that, and otherwise "".
	directive string
	hasFile   bool // it has got the option with that name
}

// plugins are the plugins of a configuration.
type plugins struct {
	global section             // those of global_plugin
	named  map[string]*section // those of plugin_load
	loaded []*plugin
	sqlite *line
}

// loadPlugin handles the lines plugin, global_plugin and plugin_load. security is the section to
// which a line plugin applies.
func (c *converter) loadPlugin(l *line, security *section) {
	p := &plugin{head: l, to: security}
	switch l.name {
	case "global_plugin":
		p.to = &c.plugins.global
	case "plugin_load":
		p.to = c.namePlugin(l)
	default:
		c.hasSecurity = true
	}
	c.plugins.loaded = append(c.plugins.loaded, p)
	l.name = "auth_plugin"
	switch kind := filePlugin.FindStringSubmatch(l.value); {
	case kind != nil:
		l.taken = true
		p.directive = kind[1] + "_file"
	case sqlitePlugin.MatchString(l.value):
		c.plugins.sqlite = l
		p.to = new(section) // its options concern no listener
	default:
		p.to.lines = append(p.to.lines, l)
	}
}

// namePlugin returns the section for a line plugin_load NAME PATH, and leaves only the path in it.
func (c *converter) namePlugin(l *line) *section {
	s := &section{head: l}
	name := l.word()
	path := strings.TrimSpace(strings.TrimPrefix(l.value, name))
	switch {
	case path == "":
		c.refuse(l, "write a name and a path")
	case c.plugins.named[name] != nil:
		c.refuse(l, "another plugin has this name; change one of them")
	default:
		l.value = path
		c.plugins.named[name] = s
	}
	return s
}

// skipPlugin keeps the options of a plugin that is left out from going to the plugin before it.
func (c *converter) skipPlugin(l *line) {
	if loadsPlugin(l) {
		c.plugins.loaded = append(c.plugins.loaded, &plugin{head: l, to: new(section)})
	}
}

func loadsPlugin(l *line) bool {
	return l.name == "auth_plugin" || l.name == "global_plugin" || l.name == "plugin_load"
}

// addOption gives a line plugin_opt_* to the last plugin. Without one, the line is left over.
func (c *converter) addOption(l *line) {
	if len(c.plugins.loaded) == 0 {
		return
	}
	p := c.plugins.loaded[len(c.plugins.loaded)-1]
	if p.directive != "" && strings.HasSuffix(l.written, "_opt_"+p.directive) {
		l.name = p.directive
		p.hasFile = true
	}
	p.to.lines = append(p.to.lines, l)
}

// usedPlugins returns the lines of the plugins that a listener names with plugin_use.
func (c *converter) usedPlugins(listener *section) (lines []*line) {
	for _, l := range listener.all("plugin_use") {
		s := c.plugins.named[l.value]
		if s == nil {
			c.refuse(l, "no plugin_load has this name; add one before it")
			continue
		}
		lines = append(lines, s.lines...)
	}
	return lines
}

// checkPlugins refuses a plugin that lacks its file, or that no listener has taken.
func (c *converter) checkPlugins() {
	for _, p := range c.plugins.loaded {
		if p.directive != "" && !p.hasFile {
			c.refuse(p.head, "it needs plugin_opt_%s behind it; add that", p.directive)
		}
	}
	used := make(map[string]bool)
	for _, l := range c.lines {
		if l.name == "plugin_use" {
			used[l.value] = true
		}
	}
	for name, s := range c.plugins.named {
		if used[name] || len(s.lines) == 0 {
			continue
		}
		c.refuse(s.head, "no listener uses it; add plugin_use, or remove it")
		for _, l := range s.lines {
			l.taken = true
		}
	}
}
