// Package outagetest takes each system that a broker depends on through each kind of failure, while
// devices keep publishing. Its tests need the build tag integration.
package outagetest
