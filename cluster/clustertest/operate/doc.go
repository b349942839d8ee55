// Package operate has tests of what an operator does through the API: listing, explaining, tracing
// and changing clients. Most run against a single broker and against both kinds of clusters.
package operate
