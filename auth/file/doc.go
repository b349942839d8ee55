// Package file authenticates clients by users and rules in files, and reloads the files when
// they change.
//
//	users, err := file.New(file.Config{Path: "users.yml"})
//	b, err := shoal.New(shoal.WithAuthenticator(users), …)
//
// The file has these keys:
//
//	order: deny-wins                  # or as-written, longest-wins; see package auth/acl
//	anonymous: false                  # whether clients without a user name may connect
//	rules:                            # for all users
//	  - {allow: both, topic: home/%u/#}
//	groups:
//	  staff:
//	    limits: {connections: 5}      # for each member; see below
//	    rules:
//	      - {allow: subscribe, topics: [news/#, "$SYS/#"]}
//	      - {deny: publish, topic: news/#, qos: [2], retain: true}
//	users:
//	  ann:
//	    password: $argon2id$v=19$…    # made by package auth/password
//	    groups: [staff]
//	    rules: []
//	    attributes: {tenant: t1}      # for rules with %{tenant}
//	    tenant: acme                  # isolates it; rules do not contain it
//	    mount-point: t1               # prefix of all topics; rules contain it
//	    networks: [192.0.2.0/24]      # it may connect only from these
//	    limits: {messages-per-second: 10, queued-bytes: 1MiB}
//	    superuser: false              # may do everything
//	    disabled: false               # may not connect
//	anonymous-rules: []               # for clients without a user name
//
// The rules of a user are its own, followed by those of its groups in their order, and those
// for all users. A subscription is refused unless the rules allow all of its topics. With
// Config.FilterOnDelivery it is accepted, and the client gets the messages that they allow. A
// rule for "$share/workers/jobs/#" closes that shared group for all clients without such a rule.
//
// Users and groups can have networks, and the limits connections, messages-per-second,
// bytes-per-second, queued-messages and queued-bytes. They have the same meaning as in
// package auth/builtin.
//
// Unknown and duplicate keys, invalid rules, and passwords that are not hashes are errors,
// which contain the line, the column and the field. All errors in a file are reported together.
// Aliases and tags of YAML are not supported, and a file has one document. Switches may also be
// yes, no, on and off. All files may be in UTF-8 or UTF-16, with any line ends. Errors never
// contain a password or a hash.
//
// # Changes
//
// The package checks the paths of the files four times a second. A file may therefore be edited in
// place or replaced, and so may any directory or symbolic link on its path. If a new file is
// invalid or missing, this is logged, and the previous contents remain in use.
//
// A file that is written in place is read when its writer has closed it, and it has not changed for
// a second. Only Linux reports the close, and only for writers on the same machine. If the writer
// is not known, the file is read after five seconds without a change. A script that opens the file
// several times, with longer pauses, must write a new file and rename it.
//
// Connected clients get their new permissions at once. Clients whose user was removed, disabled, or
// given another password are disconnected with Not authorized (0x87), and so are those that have
// left the user's networks. Clients whose limits have changed are disconnected with Administrative
// action (0x98).
//
// # Files of other brokers
//
// Config.MosquittoPasswords and Config.MosquittoACL read the password_file and the acl_file of
// mosquitto. An acl_file has the same meaning as in mosquitto:
//
//   - "topic" lines before the first "user" line apply only to anonymous clients, and "pattern"
//     lines to all clients whose user name and ClientID have no '+' and no '#'.
//   - The lines of a user come before the patterns. In each of the two, deny wins.
//   - Every subscription is accepted, and the client gets the messages that it may read.
//   - Quotes are a part of a name or a topic, and only a space ends an access word.
//
// One thing differs. A line for "$share/workers/jobs/#", which mosquitto ignores, names a shared
// group as in package auth/acl.
//
// A line that probably matches nothing gives a warning, and so do rules for a user who is not in
// the password_file. Unlike mosquitto, the package also reads indented comments, tabs after the
// first word of a line, and line ends of CR alone.
//
// With Config.StrictACL, lines that match nothing are errors, and package auth/acl decides:
// deny wins over all other lines, a subscription is accepted only if one "read" rule covers it and
// no "deny" rule overlaps it, and a name with '/' matches no pattern.
//
// [NewLedger] reads the ledger of mochi and comqtt, and the blacklist.yml of comqtt.
//
// As in mosquitto 2.0.11, a line of a password_file that cannot be used is skipped: one without a
// colon, with an empty or plain-text password, or in another encoding than UTF-8. The log gives its
// line number. If a user is listed twice, the last valid line counts. A file in which no line has a
// colon is refused.
package file
