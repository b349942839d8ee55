// Package cert authenticates clients by their TLS certificates. The user name is taken from a
// field of the certificate.
//
//	a, err := cert.New(cert.Config{Name: cert.CommonName, CRLs: []string{"revoked.crl"}})
//	b, err := shoal.New(shoal.WithAuthenticator(a), shoal.WithTLSConfig(…), …)
//
// The TLS configuration of the listener must request and verify certificates: use
// tls.RequireAndVerifyClientCert, or tls.VerifyClientCertIfGiven if there are other
// authenticators. Clients without a verified certificate are refused. If a client also sends a
// user name, it must be that of the certificate, unless Config.AnyUserName is set. With
// Config.ClientID, the ClientID is taken from the certificate as well. A connection is closed
// when the certificate expires.
//
// Rules can use the following fields of the certificate as %{name}: common_name, organisation,
// organisational_unit, serial, dns, email and uri. Set the rules in Source.Everybody. To
// combine certificates with passwords, or with rules from another source, use package auth.
//
// # Revocation
//
// Config.CRLs has certificate revocation lists in PEM or DER format. They are reloaded when the
// files change. A list applies to the certificates of the authority that has signed it. All
// certificates in the chain except the root are checked.
//
// If the list of an authority has expired, all clients of that authority are refused, unless
// Config.OldCRLs is set. With Config.RequireCRL, clients of authorities without a list are
// refused as well.
//
// Connected clients are disconnected with Not authorized (0x87) when their certificate is revoked.
//
// If a client staples an OCSP response to its certificate, which TLS 1.3 allows, the response
// must say that the certificate is good. With Config.RequireOCSP, clients without a response
// are refused.
package cert
