// Package shoaltest runs an MQTT broker for the tests of your clients, as package httptest runs an
// HTTP server.
//
//	func TestDoor(t *testing.T) {
//		s := shoaltest.New(t)
//		startDoor(t, s.URL()) // your code
//
//		s.AwaitSubscription(t, "door/command")
//		s.Publish(t, "door/command", "open")
//		if m := s.AwaitMessage(t, "door/state"); string(m.Payload) != "opened" {
//			t.Errorf("the door is %s", m.Payload)
//		}
//	}
//
// Each [Server] has its own free ports on 127.0.0.1, so tests can run in parallel. To test how your
// client reconnects, use [Server.Drop], [Server.Stop], [Server.Restart] and [Server.RestartEmpty].
// The package links no library beyond those of package shoal.
//
// # Options
//
// [New] takes the options of [shoal.New]. They replace these defaults:
//
//   - Everyone may connect, unless you pass [shoal.WithAuthenticator].
//   - Sessions and retained messages are stored in memory, unless you pass [shoal.WithStorage].
//   - The log goes to the test and includes each connection, unless you pass [shoal.WithLogger]. A
//     benchmark gets only warnings and errors.
//   - TLS uses a certificate that [Server.TLSConfig] trusts, unless [shoal.WithTLSConfig] has
//     another. To demand client certificates, pass a configuration with only ClientAuth and
//     ClientCAs.
//
// [shoal.WithListen] adds listeners, whose addresses are in [shoal.Broker.Addrs]. In hooks and
// limits, the Server's own ports have the names "served-conn" and "websocket-handler".
//
// # Failures
//
// A method that takes a test fails that test with Fatal, so call it on the test's goroutine. Pass
// the subtest if it shares the Server of its parent. A wait that times out reports the broker's
// actual state.
//
// A Server uses real sockets, and so cannot run in a bubble of testing/synctest. For virtual time
// and for several nodes, use package cluster/clustertest.
package shoaltest
