// Package table has the records of the tables that extensions keep in the broker, and the commands
// that change them. A single broker applies a command at once, and the nodes of a cluster apply it
// in the order of the replicated log. Its effect depends only on the command and the State.
//
// The package does no I/O. Package tables stores and replicates the changes.
package table
