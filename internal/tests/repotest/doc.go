// Package repotest tests the repository itself: that imports run one way, that the header of an if
// hides no statement, and that the documentation names only files, tests and identifiers that
// exist.
package repotest
