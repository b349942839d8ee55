// Package setting lets a remedy name a setting in the words of whoever has to change it. The
// library says "Bootstrap", and the server "-raft-bootstrap". It also parses durations, and
// helps to suggest what a mistyped name was meant to be.
package setting

import (
	"fmt"
	"log/slog"
	"regexp"
)

// Namer is an optional interface of a slog.Handler, for a program with its own names of settings.
type Namer interface {
	// SettingName returns the program's name for a field of cluster.Config or an option, or "".
	SettingName(name string) string
}

var placeholder = regexp.MustCompile(`\{\w+\}`)

// Sprintf is fmt.Sprintf for a format with settings in braces, such as {Bootstrap}. They get the
// names of the program that log belongs to, which may be nil. The arguments are never changed.
func Sprintf(log *slog.Logger, format string, args ...any) string {
	return fmt.Sprintf(placeholder.ReplaceAllStringFunc(format, func(braced string) string {
		name := braced[1 : len(braced)-1]
		if log != nil {
			if n, ok := log.Handler().(Namer); ok && n.SettingName(name) != "" {
				return n.SettingName(name)
			}
		}
		return name
	}), args...)
}
