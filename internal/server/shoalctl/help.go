package shoalctl

import _ "embed"

// These texts are the longer parts of the help. The manual refers to them for formats and limits.

//go:embed help_mosquitto.txt
var aboutMosquitto string

const aboutImport = `The server checks the whole file before it changes anything, and lists up to 100 mistakes with
their lines. It deletes no user. - is standard input.

With --existing update, a CSV file replaces the fields for which it has columns, and a YAML file all
fields. A user keeps its password if the file has none. Hashes are stored as they are.

Passwords in plain text get a slow hash, so thousands of them take minutes. --generate-passwords and
--random-passwords avoid that.

YAML is the format of a file of users. Unlike CSV, it can also have user groups and the policy.

CSV may be in UTF-8 or UTF-16, with commas, semicolons or tabs. It has a row of headings, in any
order and case:

  name                  the user name; required; or user, username, user_id
  password              the password in plain text
  password_hash, salt   a hash that package auth/password reads, or one of EMQX with its salt
  groups                existing user groups, with commas or semicolons
  rules                 access rules, with semicolons or new lines
  tenant                or namespace
  mount_point
  networks              addresses or networks, with commas, semicolons or spaces
  attribute.NAME        the attribute NAME, whose case matters
  superuser, disabled   true, yes or 1; false, no, 0 or nothing; or is_superuser
  connections, messages_per_second, bytes_per_second, queued_messages, queued_bytes

The import refuses the usual accidents of spreadsheets: an unknown heading, a cell that has become
an error such as #NAME? or a rounded number, a salt without a hash, a limit such as 25.000, and a
row of sums. If a user is called Total, write 'Total. A note says if rows above the headings are
skipped, or if only some rows have a tenant.

Of the files of mosquitto, import the passwords first. The lines of a user in an acl_file become its
access rules; patterns and the lines for anonymous clients go into the policy. To make them work as
in mosquitto, set filter-on-delivery in the source, and run "users policy set --order as-written".

Of EMQX's hashes, the import recognises bcrypt, MD5 and the SHA hashes, with the salt before or
after the password. PBKDF2 looks like a SHA hash, so name it with --pbkdf2. A user whom the
blacklist of EMQX 4 bans is imported as disabled. Notes name the other bans, which you add with
"bans add", and all else that is left out. A user's final rule that denies # is left out too, if the
broker has users and its policy has the default order and allows nothing. What you later allow in
the policy is then allowed to that user.

A file may have 64 MiB and 1,000,000 users. Checking it takes about 1 kB of memory for each user in
a CSV or password file, and 30 times the size of YAML or JSON. If limits.memory has no space for
that, split the file. Up to 10,000 users and 3 MiB are stored completely or not at all. If a larger
import is interrupted, repeat it with --existing keep. Write generated passwords to a second file
then, and keep both.`

const aboutExport = `FILE must not exist, and only you can read it. The default is standard output.

YAML has the users, the user groups and the policy, and CSV only the users. If a spreadsheet could
take a cell for a formula, a number or a date, it gets an apostrophe in front, which an import
removes again.

The files of mosquitto never give more permissions than Shoal does. They leave out the users that
have a tenant, and comments say what they cannot express.`

const aboutDeletingTenants = `If that takes more than 10 seconds, the exit status is 6. The deletion goes on, even after a
restart, and "shoalctl status" says what it waits for.

A tenant that has nothing but users cannot be deleted, because the broker knows a tenant only by its
limits, sessions, messages or traffic.`

const aboutDeadLetters = `BRIDGE is a bridge, shoal.rules for the message rules, or subscription/NAME.

If a bridge moves to another node while it resends, repeat the command. The dead letters of a
removed bridge or a disabled message rule stay listed, and can be resent once it is back.

Dead letters are the queue of the session $shoal/dead-letters/NAME, even with QoS 0. While the store
is full or fails, the messages stay in the bridge's system session, and are tried again every 30 s.
A change of limits.dead-letter-age applies only to new dead letters.

A notice on $dead-letter/… has QoS 1. It does not mean that the message is lost, since a retry may
still deliver it. A notice that becomes a dead letter itself gets no further notice.`
