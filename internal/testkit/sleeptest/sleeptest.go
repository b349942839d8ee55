// Package sleeptest lets tests choose when the sessions of offline clients hibernate.
package sleeptest

import (
	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/engine"
)

// Extremes is shoal.WithBacklogWindow, and combines the smallest windows with the extremes of
// hibernation, so that few runs cover both. With a window of 1, sessions hibernate at once, and
// with 2 never.
func Extremes(window int) shoal.Option {
	return engine.NewOption(func(c *engine.Config) {
		c.PageLen = window
		c.Sleep = map[int]engine.Sleep{1: engine.SleepAtOnce, 2: engine.SleepNever}[window]
	}).(shoal.Option)
}
