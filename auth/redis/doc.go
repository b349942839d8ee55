// Package redis authenticates clients by users and rules in Redis: a single server, Redis
// Sentinel or Redis Cluster, with or without TLS.
//
//	a, err := redis.New(redis.Config{URL: "redis://127.0.0.1:6379/0"})
//	b, err := shoal.New(shoal.WithAuthenticator(a), …)
//
// # Data
//
// The data has the structure that comqtt uses. All users are fields of one hash. The rules of
// each user are a hash of their own, whose fields are topic filters, with the placeholders of
// package auth/acl:
//
//	HSET comqtt:auth ann '{"password":"$argon2id$…","allow":true}'
//	HSET comqtt:acl:ann a/ann/# 3 a/ann/secret 0 news/+ 1
//	HSET comqtt:acl:ann up/+ '{"allow":"publish","qos":[0,1]}'
//
// A user may also have the fields salt, superuser and attributes, an object with strings. Users
// without "allow": true are disabled. A rule is an access number (0 nothing, 1 subscribing, 2
// publishing, 3 both; see acl.FromNumber), or an acl.Spec without a topic. Invalid rules deny.
//
// An [Editor] changes users and rules. It stores only hashes, and marks them with "described":
// true, which says that the hash names its own algorithm, whatever Source.Passwords is.
//
// To evaluate the data as comqtt does, set Source.Order to acl.LongestWins, Source.Passwords to
// password.Comqtt with comqtt's password-hash, and Source.Login and Source.ACL to
// source.ComqttMode with comqtt's modes.
//
// # Connecting
//
// The format of the URL is that of rueidis: redis://user:password@host:6379/0, rediss:// for
// TLS, and redis://host1:26379/0?addr=host2:26379&master_set=main for Sentinel, with
// sentinel_username, sentinel_password and sentinel_tls=true if the sentinels need them. If there
// are several addresses, or the server is in cluster mode, Redis Cluster is used. The package
// connects when the first client connects, and reconnects by itself.
package redis
