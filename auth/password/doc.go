// Package password creates password hashes and verifies passwords.
//
//	stored, err := password.Make(password.Argon2id, []byte("secret"))
//	…
//	hash, err := password.Parse(stored)
//	…
//	ok := hash.Verify([]byte("secret"))
//
// [Parse] supports the following formats, which contain the algorithm and its parameters:
//
//	$argon2id$v=19$m=19456,t=2,p=1$salt$hash    argon2id and argon2i (PHC string)
//	$2b$10$…                                    bcrypt ($2a$, $2b$, $2y$)
//	$scrypt$ln=15,r=8,p=1$salt$hash             scrypt (PHC string)
//	$pbkdf2-sha512$i=210000$salt$hash           PBKDF2 with sha256, sha512 or sha1 (PHC string),
//	                                            also as written by passlib
//	$7$101$salt$hash                            mosquitto_passwd, PBKDF2 with SHA-512
//	$6$salt$hash                                mosquitto_passwd before 2.0, SHA-512
//	$salted-sha256$salt$hash                    md5, sha1, sha256 or sha512 with the salt before or
//	                                            behind the password, as imported from EMQX
//	SCRAM-SHA-256$4096:salt$StoredKey:ServerKey package auth/scram, PostgreSQL
//
// A [Format] is for passwords from other brokers that are stored without such information: in
// plain text, or as digests and HMACs.
//
// # Limits
//
// Somebody who can write a hash must not be able to overload the server. Therefore Parse
// refuses hashes that need more than 256 MiB of memory, 4 GiB of memory passes (argon2,
// scrypt), a bcrypt cost of 16, or 10,000,000 iterations. A [Limiter] limits how many slow
// hashes are computed concurrently, so that many logins do not slow down connected clients.
//
// Comparisons take constant time. Errors and formatted values never contain a hash or a
// password.
package password
