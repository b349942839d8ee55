// Package builtin keeps the users of MQTT clients in the broker itself, in a [shoal.Table]. All
// nodes of a cluster have them, they survive restarts as sessions do, and they are in backups.
//
//	users, err := builtin.New(builtin.Config{})
//	b, err := shoal.New(shoal.WithAuthenticator(users), …)
//	users.Attach(b)
//	err = b.Start(ctx)
//	_, password, err := users.Create(ctx, builtin.User{Name: "sensor-17", Rules: rules}, "")
//
// Without users, nobody can connect. Users have the same settings as in package auth/file. The
// rules of a user are its own, followed by those of its groups in their order, and those of the
// [Policy]; package auth/acl says how they decide. Anything that no rule allows is refused.
//
// # Changes
//
// When a call that changes something returns, the change is in effect on all nodes. Connected
// clients have their new permissions, also for existing subscriptions. Those whose user was
// deleted, disabled, or given another password, tenant or mount point get no further message, and
// are disconnected with Not authorized (0x87). So are those that are no longer in the networks of
// their user. Clients whose [Limits] have changed are disconnected with Administrative action
// (0x98), and get the new ones when they connect again. Raising the connection limit disconnects
// nobody.
//
// A node checks its connections again only if one of its clients has used what has changed, so new
// users cost the connected clients nothing. [Users.Preview] says beforehand how many clients a
// change affects.
//
// Users, groups and the policy have a version. A change names the version that it is based on, and
// fails with [shoal.ErrConflict] if somebody else has changed the record since. Other errors match
// [io/fs.ErrExist], [io/fs.ErrNotExist] or [io/fs.ErrInvalid]. Each change is logged with the name
// from [By].
//
// # Passwords
//
// A chosen password is stored as an argon2id hash, which is slow by design. A generated one has
// more than 128 random bits, so it cannot be guessed however fast its hash is. It is stored as a
// salted SHA-512, which lets thousands of devices log in each second. Only [Users.Export] gives
// out hashes, and only on request.
//
// The time that a refused login takes can reveal that a user exists in two cases: for the first
// login with a slow hash after a start, and if users have slow hashes of different kinds, as they
// may after an import.
//
// # Sizes
//
// A user may have 1,000 networks and 10,000 rules of its own, and 1 MiB in all. All users are in
// the memory of each node, and count towards [shoal.WithTableLimit].
//
// "shoalctl users import --help" describes the files of [Users.Import], and the memory that it
// needs.
package builtin
