// Package comparison runs scenarios against mosquitto, one broker and a cluster of three nodes, and
// compares what their clients saw.
//
// A scenario asserts nothing itself: it notes what it sees. The three accounts must be equal, unless
// testdata/differences.txt has a line with the scenario's name. Then they must be those of that line.
// Run with -v to see them.
package comparison
