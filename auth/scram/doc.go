// Package scram authenticates MQTT 5 clients with SCRAM-SHA-256 (RFC 5802 and RFC 7677), which
// uses AUTH packets. The password is neither transmitted nor stored, and the client can verify
// that the server knows it, too.
//
//	keys, err := scram.NewKeys("pencil", 0) // when the password is set; store keys.String()
//	…
//	a, err := scram.New(scram.Config{Users: scram.Map{"ann": keys}})
//	b, err := shoal.New(shoal.WithAuthenticator(a), …)
//
// The client sends the Authentication Method SCRAM-SHA-256 in its CONNECT. The name of the
// Principal is the user name in the SCRAM exchange; User Name and Password of the CONNECT are
// ignored. A re-authentication must use the same user name.
//
// Clients without an Authentication Method, which includes all MQTT 3 clients, are refused.
// With [Config].Plain, they can connect with User Name and Password, which are verified with
// the same keys. To add other authenticators, use package auth.
//
// The keys can also come from a database or another source of users; see [Stored].
//
// Within a minute, clients are disconnected if their user was removed or
// has another password.
//
// # Details
//
//   - The client may send its first SCRAM message in the CONNECT, or in the AUTH that follows
//     the server's first, empty AUTH. The server's last message is in the CONNACK.
//   - Channel binding is not supported; clients that require it (p=…) are refused. An
//     authorization identity must be the user's own name.
//   - User names and passwords are prepared with SASLprep (RFC 4013). Names with prohibited
//     characters are refused.
//   - Unknown users cannot be distinguished from known ones: they get a salt that is always the
//     same for the same name, and the authentication fails at the end. For this, all nodes of a
//     cluster need the same Config.Secret, and all keys the same number of iterations and 16
//     bytes of salt, as NewKeys creates them.
//   - Proofs are compared in constant time.
package scram
