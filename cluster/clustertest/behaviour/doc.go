// Package behaviour has only tests: the table of behaviours on a cluster.
package behaviour
