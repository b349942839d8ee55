// Package compare measures tables of scenarios against brokers that it starts as processes, and
// writes the results as Markdown and as a chart. Each measurement has a new broker. The brokers of
// a row take turns or share a core, so that a change in the machine's speed affects them all. A
// figure is a median with its spread, and no broker wins by less than the spreads (spread.go).
package compare
