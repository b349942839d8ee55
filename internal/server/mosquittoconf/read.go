package mosquittoconf

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/textfile"
)

// maxLines limits the directives of all files together.
const maxLines = 100_000

// line is one directive.
type line struct {
	place   string // file:number
	written string // the name in the file
	name    string // the name under which the translation takes it
	value   string
	taken   bool // the translation has dealt with it
}

// words returns the words of the value, up to a comment.
func (l *line) words() []string {
	words := strings.Fields(l.value)
	if i := slices.IndexFunc(words, func(w string) bool { return w[0] == '#' }); i >= 0 {
		return words[:i]
	}
	return words
}

// word returns the first word of the value, which is all that mosquitto reads of most directives.
func (l *line) word() string {
	if l == nil {
		return ""
	}
	return strings.Fields(l.value)[0]
}

// text returns the whole value, or "" if there is no line.
func (l *line) text() string {
	if l == nil {
		return ""
	}
	return l.value
}

// section has the directives of the broker, of a listener or of a bridge.
type section struct {
	head  *line // listener or connection; nil for the broker and the default listener
	lines []*line
}

// isOpened reports whether a listener has a line with its port or its address.
func (s *section) isOpened() bool {
	return s.head != nil || s.peek("port") != nil || s.peek("bind_address") != nil
}

// all takes the lines with a name.
func (s *section) all(name string) (found []*line) {
	for _, l := range s.lines {
		if l.name == name {
			l.taken = true
			found = append(found, l)
		}
	}
	return found
}

// take takes the lines with a name, and returns the last one, or nil.
func (s *section) take(name string) *line {
	if found := s.all(name); len(found) > 0 {
		return found[len(found)-1]
	}
	return nil
}

// peek is take, but leaves the lines.
func (s *section) peek(name string) *line {
	for _, l := range slices.Backward(s.lines) {
		if l.name == name {
			return l
		}
	}
	return nil
}

// sections is a whole configuration.
type sections struct {
	lines     []*line // all, in the order in which mosquitto reads them
	broker    section
	implicit  section // the default listener
	listeners []*section
	bridges   []*section
	plugins   plugins
	// perListener is per_listener_settings. hasSecurity is set after a line that depends on it.
	perListener, hasSecurity bool
}

// read reads a file. Each file starts with the default listener and without a bridge, and an
// included file changes neither for the main file.
func (c *converter) read(path string, main bool) error {
	text, err := textfile.Read(path)
	if err != nil {
		return err
	}
	listener := &c.implicit
	var bridge *section
	for i, raw := range strings.Split(text, "\n") {
		raw = strings.Trim(raw, " \t")
		if raw == "" || raw[0] == '#' {
			continue
		}
		l := &line{place: fmt.Sprintf("%s:%d", path, i+1), written: raw}
		if err := checkLine(raw, len(c.lines)); err != nil {
			return fmt.Errorf("%s: %w", l.place, err)
		}
		if end := strings.IndexAny(raw, " \t"); end >= 0 {
			l.written = raw[:end]
			l.value = strings.TrimSpace(raw[end:])
		}
		l.name = nameOf(l.written)
		c.lines = append(c.lines, l)
		switch scope := scopes[l.name]; {
		case c.ignores(l):
			c.note(l, "it is left out, as --ignore says")
			c.skipPlugin(l)
		case scope == 0: // it is left over, and so refused
		case l.value == "":
			c.refuse(l, "it has no value; add one, or remove the line")
		case l.name == "include_dir" && main:
			if err := c.include(l); err != nil {
				return err
			}
		case l.name == "listener":
			listener = &section{head: l}
			l.taken = true
			c.listeners = append(c.listeners, listener)
		case l.name == "connection":
			bridge = &section{head: l}
			l.taken = true
			c.bridges = append(c.bridges, bridge)
		default:
			c.place(l, scope, listener, bridge)
		}
	}
	return nil
}

func checkLine(text string, before int) error {
	if before >= maxLines {
		return fmt.Errorf("there are more than %d directives", maxLines)
	}
	return textfile.CheckLine(text)
}

func (c *converter) ignores(l *line) bool {
	return slices.ContainsFunc(c.Ignore, func(name string) bool { return nameOf(name) == l.name })
}

// place adds a line to its section.
func (c *converter) place(l *line, scope scope, listener, bridge *section) {
	to := &c.broker
	switch {
	case loadsPlugin(l):
		if c.perListener {
			to = listener
		}
		c.loadPlugin(l, to)
		return
	case l.name == "auth_opt_*":
		c.addOption(l)
		return
	case scope == ofNamedListener && !listener.isOpened():
		c.refuse(l, "it belongs to a listener; put it behind the line listener, in the same file")
		return
	case scope == ofNamedListener:
		to = listener
		l.name = strings.TrimPrefix(l.name, "listener_") // see securityOf
	case l.name == "port" || l.name == "bind_address":
		to = &c.implicit
	case scope == ofListener, scope == ofSecurity && c.perListener:
		to = listener
	case scope == ofBridge && bridge == nil:
		c.refuse(l, "it belongs to a bridge; put it behind the line connection, in the same file")
		return
	case scope == ofBridge:
		to = bridge
	}
	to.lines = append(to.lines, l)
	c.hasSecurity = c.hasSecurity || scope == ofSecurity
	if l.name == "per_listener_settings" {
		on := c.flag(to, l.name, false)
		if on != c.perListener && c.hasSecurity {
			c.refuse(l, "mosquitto needs it before all directives for users and rules; move it up")
		}
		c.perListener = on
	}
}

// include reads the files of an include_dir in the order of mosquitto.
func (c *converter) include(l *line) error {
	dir := c.existing(l)
	if dir == "" {
		return nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("%s: %w", l.place, err)
	}
	slices.SortStableFunc(entries, func(a, b os.DirEntry) int { // capitals remain first
		return strings.Compare(strings.ToLower(a.Name()), strings.ToLower(b.Name()))
	})
	for _, e := range entries {
		if name := e.Name(); len(name) > len(".conf") && strings.HasSuffix(name, ".conf") {
			if err := c.read(filepath.Join(dir, name), false); err != nil {
				return err
			}
		}
	}
	return nil
}
