package inventory

import "crypto/tls"

// Given says what a list of options sets, so that package shoaltest can supply the rest.
type Given struct {
	Authenticator bool
	Logger        bool
	Storage       bool // also a cluster, which is its own storage
	TLS           *tls.Config
}

// ReadOptions returns what a []shoal.Option sets. Package shoal provides the function.
var ReadOptions func(options any) Given
