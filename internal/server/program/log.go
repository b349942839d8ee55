package program

import (
	"io"
	"log/slog"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/lmittmann/tint"
)

// newConsoleHandler returns a handler that writes each message on one line that is easy to read:
// time, level, message, and the attributes as key=value.
func newConsoleHandler(w io.Writer, level slog.Leveler, colour bool) slog.Handler {
	return tint.NewTextHandler(w, &tint.Options{
		Level: level, TimeFormat: time.TimeOnly, NoColor: !colour, ReplaceAttr: keepAsText,
	})
}

// keepAsText keeps the text of a client from controlling the terminal. In a string, tint passes
// escape sequences on, turns a written \x1b into one, and drops what follows invalid UTF-8. It
// quotes bytes faithfully, except in the message.
func keepAsText(_ []string, a slog.Attr) slog.Attr {
	if _, isLevel := a.Value.Any().(slog.Level); isLevel || a.Value.Kind() == slog.KindTime {
		return a
	}
	text := a.Value.String()
	if a.Key == slog.MessageKey {
		return slog.Any(a.Key, []byte(oneLine(text)))
	}
	if strings.ContainsRune(text, '\\') || strings.ContainsFunc(text, isUnprintable) {
		return slog.Any(a.Key, []byte(text))
	}
	return slog.String(a.Key, text)
}

func isUnprintable(r rune) bool { return r == utf8.RuneError || !strconv.IsPrint(r) }

// oneLine replaces line breaks and other characters that cannot be printed by semicolons.
func oneLine(s string) string { return strings.Join(strings.FieldsFunc(s, isUnprintable), "; ") }
