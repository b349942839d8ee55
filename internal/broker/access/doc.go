// Package access decides who a client is, and what it may do. It asks the application's
// Authenticator and Authorizer, adds the rules that hold whatever these say, and knows when their
// answers become outdated. The engine decides when a session is checked, and acts on the result.
//
//	control.go          Control, the entry point; authorize.go and subscribe.go have its decisions
//	permission_*.go     the answers that a session or a connection keeps
//	check_*.go          when logins and permissions are checked again
//	sources*.go         how the sources of users below auth tell the broker of a change
//	groups.go           which shared groups the ACL has closed
package access
