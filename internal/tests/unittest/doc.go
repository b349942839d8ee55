// Package unittest has the tests of small internal packages that need none of their private names.
// They share one test binary, because each binary costs a link. The name of a file starts with the
// package that it tests.
package unittest
