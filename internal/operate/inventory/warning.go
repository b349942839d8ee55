package inventory

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/setting"
)

// lastWarning is the handler of a bridge's logger. It remembers the last warning, because a bridge
// retries by itself while the other system is unavailable, and so returns no error.
type lastWarning struct {
	slog.Handler
	last *atomic.Pointer[warning]
}

type warning struct {
	text string
	at   time.Time
}

// RememberWarnings returns a logger for which LastWarning works.
func RememberWarnings(log *slog.Logger) *slog.Logger {
	l := lastWarning{log.Handler(), new(atomic.Pointer[warning])}
	l.last.Store(new(warning))
	return slog.New(l)
}

func (l lastWarning) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn || l.Handler.Enabled(ctx, level)
}

func (l lastWarning) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelWarn {
		text := r.Message
		for a := range r.Attrs {
			if a.Key == "error" {
				text += ": " + strings.TrimPrefix(a.Value.String(), "shoal: ")
			}
		}
		l.last.Store(&warning{l.Mask(text), r.Time})
	}
	if !l.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return l.Handler.Handle(ctx, r)
}

func (l lastWarning) WithAttrs(attrs []slog.Attr) slog.Handler {
	return lastWarning{l.Handler.WithAttrs(attrs), l.last}
}

func (l lastWarning) WithGroup(name string) slog.Handler {
	return lastWarning{l.Handler.WithGroup(name), l.last}
}

// SettingName implements setting.Namer, so that the remedies of a bridge name the application's
// keys.
func (l lastWarning) SettingName(name string) string {
	if n, ok := l.Handler.(setting.Namer); ok {
		return n.SettingName(name)
	}
	return ""
}

// Mask implements redact.Masker.
func (l lastWarning) Mask(text string) string { return redact.For(l.Handler, text) }

// LastWarning returns the last warning or error of a logger, without the secrets in URLs.
func LastWarning(log *slog.Logger) (text string, at time.Time) {
	l, ok := log.Handler().(lastWarning)
	if !ok {
		return "", at
	}
	w := l.last.Load()
	return fmt.Sprintf("%.1000s", redact.Text(w.text)), w.at
}
