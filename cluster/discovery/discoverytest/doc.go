// Package discoverytest tests implementations of [shoal.Discovery]. The test of
// an implementation consists of a call of [Run]; see its example.
package discoverytest
