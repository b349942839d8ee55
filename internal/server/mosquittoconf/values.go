package mosquittoconf

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// flag takes a directive that is true or false.
func (c *converter) flag(s *section, name string, otherwise bool) bool {
	switch l := s.take(name); l.word() {
	case "":
	case "true", "1":
		return true
	case "false", "0":
		return false
	default:
		c.refuse(l, "write true or false")
	}
	return otherwise
}

// number takes a directive with a whole number. The line is nil if there is none, or if it is
// refused.
func (c *converter) number(s *section, name string, lowest, highest int64) (int64, *line) {
	l := s.take(name)
	if l == nil {
		return 0, nil
	}
	n, err := strconv.ParseInt(l.word(), 10, 64)
	if digits, isHex := strings.CutPrefix(l.word(), "0x"); isHex {
		n, err = strconv.ParseInt(digits, 16, 64)
	}
	if err != nil || n < lowest || n > highest {
		c.refuse(l, "write a whole number from %d to %d", lowest, highest)
		return 0, nil
	}
	return n, l
}

// choice takes a directive with one of some words, of which the first is the default.
func (c *converter) choice(s *section, name string, words ...string) (string, *line) {
	l := s.take(name)
	for _, w := range words {
		if l == nil || l.word() == w {
			return w, l
		}
	}
	c.refuse(l, "write one of %s", strings.Join(words, ", "))
	return words[0], nil
}

// file takes a directive that names an existing file or directory, and returns its absolute path.
func (c *converter) file(s *section, name string) string {
	found := s.all(name)
	if len(found) == 0 {
		return ""
	}
	for _, l := range found[1:] {
		if l.value != found[0].value {
			c.refuse(l, "%s has it too, and mosquitto takes only one; remove one", found[0].place)
		}
	}
	return c.existing(found[0])
}

// existing returns the absolute path in a line, or "" if nothing is there.
func (c *converter) existing(l *line) string {
	path := c.locate(l.value)
	switch _, err := os.Stat(path); {
	case err == nil:
		l.taken = true
		return path
	case errors.Is(err, fs.ErrNotExist):
		c.refuse(l, "there is no %s; if mosquitto ran in a container, say where its paths "+
			"are with --volume HOST:CONTAINER, or --root", path)
	default:
		c.refuse(l, "%v; run the command as a user who may read it", err)
	}
	return ""
}

// locate returns the absolute path of a path of mosquitto. A relative one is in the working
// directory, as for mosquitto, or else beside the main file.
func (c *converter) locate(path string) string {
	if filepath.IsAbs(path) {
		path = c.onHost(path)
	} else if _, err := os.Stat(path); err != nil {
		path = filepath.Join(filepath.Dir(c.path), path)
	}
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}
