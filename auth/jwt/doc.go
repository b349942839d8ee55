// Package jwt authenticates clients by JSON Web Tokens (RFC 7519), which they send as their
// password or user name. It verifies signatures with HMAC, RSA (PKCS #1 v1.5 and PSS), ECDSA
// and Ed25519. The keys are configured, or come from a JWK set at a URL.
//
//	a, err := jwt.New(jwt.Config{
//		JWKS:     "https://login.example.com/.well-known/jwks.json",
//		Issuer:   "https://login.example.com/",
//		Audience: "mqtt",
//	})
//	b, err := shoal.New(shoal.WithAuthenticator(a), …)
//
// # Claims
//
// The name of the principal is the claim sub, or the one in Config.NameClaim. Claims that are
// strings, numbers or booleans are attributes of the client, for rules with %{name}. The claim
// acl may contain rules as in package auth/acl, which apply until the client disconnects. Rules
// for all clients are in Source.Everybody, such as "tenants/%{tenant}/#".
//
// A token must have the claim exp, unless Config.NoExpiry is set. When it expires, the broker
// closes the connection with Maximum connect time (0xA0). The claim nbf is checked as well, and
// iss if it is configured. A token with aud needs a Config.Audience that it names, unless its aud
// is empty. A line end after the token is ignored.
//
// # Keys
//
// A key is used only for algorithms of its own type. Therefore a token that was signed with
// HMAC, using a public key as the secret, is refused. So is the algorithm "none".
//
// A JWK set is fetched when the first client presents a token, again after Config.Refresh, and
// when a token has an unknown key ID, but then at most every ten seconds. If it cannot be
// fetched, the previous keys are used for Config.KeepKeys. During that time, logins wait for
// the server for a second at most. Symmetric keys in the set are ignored, and so are the
// certificates of keys (x5c, x5t, x5u) and their key_ops.
//
// If a key is removed from the set, clients whose tokens it has signed are disconnected within a
// minute of the next fetch.
package jwt
