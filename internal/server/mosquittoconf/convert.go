package mosquittoconf

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/internal/server/config"
)

// Options say how a configuration is converted.
type Options struct {
	// Root is the directory below which the absolute paths of the configuration are; "" for /.
	Root string
	// Volumes say where some of these paths are instead.
	Volumes []Volume
	// Ignore has the names of directives that are to be left out, whatever they limit.
	Ignore []string
	// Dir is the absolute path of the directory for the new files, and DataDir that for the data.
	Dir, DataDir string
	// Persistent stores the data on disk, whatever persistence says.
	Persistent bool
	// Host is the name of mosquitto's machine, which is in the default ClientIDs of bridges.
	Host string
}

// Result is a converted configuration.
type Result struct {
	// Notes say what is different, and what to do. Each starts with its place, if it has one.
	Notes []string
	// Files are further files that the settings need in Options.Dir, by their names.
	Files map[string][]byte
	// FirstUsers has the names of those with the built-in users.
	FirstUsers []string

	// DB and PIDFile are the paths of these files of mosquitto, or "".
	DB, PIDFile string
	// OneSource is set if all clients are users of one source, which verifies their names.
	OneSource bool
	// SessionExpiry is persistent_client_expiration in seconds, or 0.
	SessionExpiry uint32
	// Bridges has the names of the bridges by their local ClientIDs in mosquitto.
	Bridges map[string]string

	settings settings
}

// converter has the state of one conversion.
type converter struct {
	Options
	Result
	sections
	path     string
	notes    []remark
	refusals []remark

	dynamicUsers string // the path of dynamic-security.json
	logFile      string
	// echoing has the topics of each bridge so far that may get its messages back.
	echoing [][]config.BridgeTopic
}

// remark is a note or a refusal. It never has the value of a line, which may be a password.
type remark struct {
	line *line // nil if it is about the whole configuration
	text string
}

// Convert converts the configuration in a file. Its error has one line for each directive that
// cannot be translated, and may not be left out.
func Convert(path string, o Options) (*Result, error) {
	c := &converter{Options: o, path: path}
	c.Files = make(map[string][]byte)
	c.Bridges = make(map[string]string)
	c.plugins.named = make(map[string]*section)
	if err := c.read(path, true); err != nil {
		return nil, err
	}
	c.convertStorage()
	c.convertListeners()
	for _, s := range c.bridges {
		c.convertBridge(s)
	}
	c.convertLimits()
	c.convertLog()
	c.checkPlugins()
	c.reportRest()
	c.noteUnit()
	if len(c.refusals) > 0 {
		return nil, errors.New(strings.Join(c.texts(c.refusals), "\n"))
	}
	c.Notes = c.texts(c.notes)
	return &c.Result, nil
}

func (c *converter) note(l *line, format string, args ...any) {
	c.notes = append(c.notes, newRemark(l, format, args))
}

func (c *converter) refuse(l *line, format string, args ...any) {
	c.refusals = append(c.refusals, newRemark(l, format, args))
}

func newRemark(l *line, format string, args []any) remark {
	if l != nil {
		l.taken = true
	}
	return remark{l, fmt.Sprintf(format, args...)}
}

// texts returns each remark once, in the order of the lines.
func (c *converter) texts(remarks []remark) (list []string) {
	byLine := make(map[*line][]string)
	for _, r := range remarks {
		if !slices.Contains(byLine[r.line], r.text) {
			byLine[r.line] = append(byLine[r.line], r.text)
		}
	}
	for _, l := range c.lines {
		name := l.written
		if scopes[l.name] == 0 { // it may have invisible characters
			name = fmt.Sprintf("%+.40q", name)
		}
		for _, text := range byLine[l] {
			list = append(list, l.place+": "+name+": "+text)
		}
	}
	return append(list, byLine[nil]...)
}

// YAML returns the server's file, with the notes as comments. backup is the file to restore, or "".
func (r *Result) YAML(backup string) ([]byte, error) {
	var out bytes.Buffer
	out.WriteString("# Written by shoalctl from-mosquitto.\n")
	for _, note := range r.Notes {
		quoted := strconv.Quote(note) // a path may have a line break
		fmt.Fprintf(&out, "# - %s\n", strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`))
	}
	s := r.settings
	s.Restore = backup
	var root yaml.Node
	if err := root.Encode(s); err != nil {
		return nil, err
	}
	escapeVariables(&root)
	e := yaml.NewEncoder(&out)
	e.SetIndent(2)
	err := errors.Join(e.Encode(&root), e.Close())
	return out.Bytes(), err
}

// escapeVariables keeps the server from replacing ${NAME}, which is plain text for mosquitto.
func escapeVariables(n *yaml.Node) {
	n.Value = strings.ReplaceAll(n.Value, "${", "$${")
	for _, child := range n.Content {
		escapeVariables(child)
	}
}
