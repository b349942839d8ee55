package program

import (
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConsoleShowsTextAsText(t *testing.T) {
	for _, text := range []string{
		"a\x1b[2Jb", `a\x1b[2Jb`, "a\nb", "a\rb", "a\u009b2Jb", "a\x7fb", "a\xffb", "a\ufffdb", "a b",
	} {
		for _, colour := range []bool{false, true} {
			var out strings.Builder
			log := slog.New(newConsoleHandler(&out, slog.LevelInfo, colour)).With("client", text)
			log.Warn("refused", "topic", text, "error", errors.New(text))
			require.Equal(t, 3, strings.Count(out.String(), strconv.Quote(text)), "%q", &out)

			out.Reset()
			log.Warn(text, slog.MessageKey, text) //nolint:sloglint // a library may log like this
			line := strings.TrimSuffix(out.String(), "\n")
			require.NotRegexp(t, "[\n\r\u009b\x7f]|\x1b\\[2J", line)
			require.Equal(t, colour, strings.Contains(line, "\x1b["))
		}
	}
}

func TestConsoleFormat(t *testing.T) {
	var out strings.Builder
	log := slog.New(newHandler(&out, "console", slog.LevelInfo))
	log.Debug("hidden")
	log.WithGroup("raft").Warn("one\ntwo", "term", 3, "peer", "", "error", errors.New("no route"))
	require.Regexp(t, `^\d\d:\d\d:\d\d WRN one; two raft.term=3 raft.peer="" raft.error="no route"\n$`,
		out.String())
}
