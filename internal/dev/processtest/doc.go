// Package processtest tests the programs as processes. It has only tests, in one package so that
// their waits overlap:
//
//	single_*    the server as a single broker
//	node_*      the server as the nodes of a cluster
//	operator_*  what somebody on call does, with shoalctl and with the dashboard in a headless Chromium
//
// With SHOAL_TEST_SCREENSHOTS set to a directory, the tests of the dashboard save a picture of each
// view there.
package processtest
