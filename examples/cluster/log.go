package main

import (
	"cmp"
	"context"
	"log/slog"
	"strings"
)

// newLogger returns a logger for a level and above, which formats events as cmd/shoal does. Your
// own application can pass any logger instead, such as slog.Default().
func newLogger(h slog.Handler, level slog.Level) *slog.Logger {
	return slog.New(console{h, level})
}

var wording = map[string]string{
	"listening":            "attached listener",
	"leader changed":       "found leader",
	"cluster node started": "cluster node created",
}

type console struct {
	slog.Handler
	level slog.Level
}

func (c console) Enabled(_ context.Context, level slog.Level) bool { return level >= c.level }

func (c console) WithAttrs(attrs []slog.Attr) slog.Handler {
	return console{c.Handler.WithAttrs(attrs), c.level}
}

func (c console) WithGroup(name string) slog.Handler {
	return console{c.Handler.WithGroup(name), c.level}
}

func (c console) Handle(ctx context.Context, r slog.Record) error {
	line := slog.NewRecord(r.Time, r.Level, cmp.Or(wording[r.Message], r.Message), r.PC)
	for a := range r.Attrs {
		if a.Key == "listener" {
			scheme, _, _ := strings.Cut(a.Value.String(), "://")
			a = slog.String("protocol", scheme)
		}
		if a.Key != "incarnation" {
			line.AddAttrs(a)
		}
	}
	return c.Handler.Handle(ctx, line)
}
