package program

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/DeRuina/timberjack"
	"golang.org/x/term"

	"github.com/shoalmq/shoal/internal/server/config"
)

// logging is the log of the program. Its level can be changed while the program runs.
type logging struct {
	*slog.Logger
	level *slog.LevelVar
	files []io.Closer
	masks masks
}

// newLogging opens the log as configured. console is the standard error output.
func newLogging(l *config.Loaded, console io.Writer) (*logging, error) {
	level, err := l.LogLevel()
	if err != nil {
		return nil, err
	}
	lg := &logging{level: new(slog.LevelVar)}
	lg.level.Set(level)
	lg.masks.values = make(map[string]string)
	lg.masks.learn(l)
	const toConsole, toFile, toBoth = 0, 1, 2
	var handlers []slog.Handler
	output := l.Log.Output
	if l.Given("log.filename") && !l.Given("log.output") {
		output = toBoth // a file name is enough to enable the file
	}
	if output == toConsole || output == toBoth || l.Log.Filename == "" {
		handlers = append(handlers, newHandler(console, consoleFormat(l), lg.level))
	}
	if (output == toFile || output == toBoth) && l.Log.Filename != "" {
		handlers = append(handlers, newHandler(lg.open(l, l.Log.Filename), fileFormat(l), lg.level))
	}
	if l.Log.InfoFile != "" {
		handlers = append(handlers, between{newHandler(lg.open(l, l.Log.InfoFile), fileFormat(l),
			lg.level), slog.LevelDebug, slog.LevelError - 1})
	}
	if l.Log.ErrorFile != "" {
		handlers = append(handlers, between{newHandler(lg.open(l, l.Log.ErrorFile), fileFormat(l),
			lg.level), slog.LevelError, slog.LevelError + 1000})
	}
	lg.Logger = slog.New(rewording{Handler: slog.NewMultiHandler(handlers...), masks: &lg.masks})
	return lg, nil
}

func consoleFormat(l *config.Loaded) string {
	const production = 1
	if l.Log.Format == "" && l.Log.Env == production {
		return "json"
	}
	return l.Log.Format
}

func fileFormat(l *config.Loaded) string {
	if f := consoleFormat(l); f != "" && f != "console" {
		return f
	}
	return "text"
}

// newHandler returns a handler for a format, which is a value of the key log.format.
func newHandler(w io.Writer, format string, level slog.Leveler) slog.Handler {
	switch format {
	case "1", "json":
		return slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level})
	case "0", "text":
		return slog.NewTextHandler(w, &slog.HandlerOptions{Level: level})
	}
	return newConsoleHandler(w, level, showsColours(w))
}

// open opens a log file that is rotated.
func (lg *logging) open(l *config.Loaded, path string) io.Writer {
	// The library would create the directory for all users. It reports any error of the directory.
	_ = os.MkdirAll(filepath.Dir(path), 0o700)
	f := &timberjack.Logger{
		Filename: path, MaxSize: l.Log.MaxSize, MaxAge: l.Log.MaxAge, MaxBackups: l.Log.MaxBackups,
		Compression: map[bool]string{true: "gzip", false: "none"}[l.Log.Compress], LocalTime: true,
		FileMode: 0o600,
	}
	lg.files = append(lg.files, f)
	return f
}

func (lg *logging) close() (err error) {
	for _, f := range lg.files {
		err = errors.Join(err, f.Close())
	}
	return err
}

// noColour is the environment variable that turns off colours; see no-color.org.
const noColour = "NO_" + "COLOR" //nolint:misspell // the name is fixed

// showsColours reports whether w is a terminal that can show colours.
func showsColours(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd())) && os.Getenv(noColour) == "" &&
		os.Getenv("TERM") != "dumb"
}

// warningLines is the handler for -check. It writes each warning as a line with its values.
type warningLines struct{ w io.Writer }

// Enabled implements slog.Handler.
func (warningLines) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }

// WithAttrs implements slog.Handler.
func (h warningLines) WithAttrs([]slog.Attr) slog.Handler { return h }

// WithGroup implements slog.Handler.
func (h warningLines) WithGroup(string) slog.Handler { return h }

// Handle implements slog.Handler.
func (h warningLines) Handle(_ context.Context, r slog.Record) error {
	line := r.Message
	for a := range r.Attrs {
		line += "; " + a.Key + ": " + a.Value.String()
	}
	_, err := io.WriteString(h.w, line+"\n")
	return err
}
