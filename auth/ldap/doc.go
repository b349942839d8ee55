// Package ldap authenticates clients with an LDAP v3 directory. It searches the entry of the user,
// verifies the password by a bind, and grants permissions to the user's groups.
//
//	a, err := ldap.New(ldap.Config{
//		URL:    "ldaps://directory.example.com",
//		BindDN: "cn=shoal,dc=example,dc=com", BindPassword: "secret",
//		BaseDN: "ou=people,dc=example,dc=com",
//		GroupBaseDN: "ou=groups,dc=example,dc=com",
//		Groups: map[string][]acl.Rule{"operators": {{Effect: acl.Allow, Filter: "plant/#"}}},
//	})
//	b, err := shoal.New(shoal.WithAuthenticator(a), …)
//
// Directories ignore upper and lower case, so the principal gets the name as it is written in
// the entry. Values are escaped in filters. Empty passwords are refused without asking the
// directory, because it would treat them as an anonymous bind (RFC 4513, section 5.1.2).
//
// Names of attributes may be written in any case. If a login fails although the directory answers
// other searches, the client is refused, and the directory does not count as down.
//
// A client has the rules of its groups, in the order of the groups' names, with the
// placeholders of package auth/acl. Rules for all clients are in Source.Everybody.
//
// Connections are opened when clients connect, and reused.
package ldap
