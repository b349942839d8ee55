// Package loads has no code, only tests: everyday loads with default settings, such as a slow
// subscriber or a backlog, each on a single broker and on three nodes, in virtual time.
package loads
