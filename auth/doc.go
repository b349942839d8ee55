// Package auth combines several authenticators into one:
//
//	auth.First(scramUsers, auth.All(certificates, passwords))
//
// [First] accepts a client that any of its members accepts, and [All] a client that all of them
// accept. [Authorized] adds a [shoal.Authorizer]. The results can be combined again. They support
// authorization, reviews and enhanced authentication if one of their members does. If several
// authorizers are asked, each of them can refuse a request.
//
// Its subpackages provide authenticators:
//
//   - [auth/builtin] keeps users and rules in the broker itself, on all nodes of a cluster.
//   - [auth/file] reads users and rules from files, including those of mosquitto and comqtt.
//   - [auth/redis], [auth/mysql] and [auth/postgres] read them from databases.
//   - [auth/http], [auth/ldap] and [auth/jwt] use services and tokens.
//   - [auth/cert] uses client certificates.
//   - [auth/scram] uses a challenge and a response, so that the password is not transmitted.
//
// To write your own, see [auth/source], which adds caching, password verification and rules to a
// simple lookup of users. Package [auth/authtest] tests an implementation. The packages [auth/acl]
// (rules) and [auth/password] (hashes) can also be used separately.
//
// [auth/builtin]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/builtin
// [auth/file]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/file
// [auth/redis]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/redis
// [auth/mysql]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/mysql
// [auth/postgres]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/postgres
// [auth/http]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/http
// [auth/ldap]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/ldap
// [auth/jwt]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/jwt
// [auth/cert]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/cert
// [auth/scram]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/scram
// [auth/source]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/source
// [auth/authtest]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/authtest
// [auth/acl]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/acl
// [auth/password]: https://pkg.go.dev/github.com/shoalmq/shoal/auth/password
package auth
