package adminapi

import (
	"encoding/json"
	"strings"
)

// User is a built-in user, without its password.
type User struct {
	Name       string            `json:"name"`
	Groups     []string          `json:"groups,omitempty"`
	Rules      []string          `json:"rules,omitempty" doc:"such as: allow publish qos=0,1 retain=false sensors/%u/#"`
	Attributes map[string]string `json:"attributes,omitempty" doc:"values for rules with %{name}"`
	Tenant     string            `json:"tenant,omitempty" doc:"keeps its clients apart; rules do not contain it"`
	MountPoint string            `json:"mount_point,omitempty" doc:"prefix of all its topics; rules contain it"`
	Networks   []string          `json:"networks,omitempty" doc:"from which it may connect, such as 192.0.2.0/24; default: those of its first group that has some, or all"`
	Limits     UserLimits        `json:"limits,omitzero"`
	Superuser  bool              `json:"superuser,omitempty" doc:"it may do everything"`
	Disabled   bool              `json:"disabled,omitempty" doc:"it may not connect"`
	Version    string            `json:"version" doc:"another one after each change"`
	TenantNote string            `json:"tenant_note,omitempty" doc:"says if its tenant is suspended, deleted or unknown"`
}

// UserLimits are the limits of a user, or of each member of a group. For one that is missing or 0,
// a user has that of its first group that has it, or that of the broker.
type UserLimits struct {
	Connections       int64 `json:"connections,omitempty" doc:"on all nodes together"`
	MessagesPerSecond int64 `json:"messages_per_second,omitempty" doc:"that each client may publish"`
	BytesPerSecond    int64 `json:"bytes_per_second,omitempty" doc:"that each client may publish"`
	QueuedMessages    int64 `json:"queued_messages,omitempty" doc:"for each client"`
	QueuedBytes       int64 `json:"queued_bytes,omitempty" doc:"for each client"`
}

// String returns the limits that are set, as in "{connections:2}", for the audit log.
func (l UserLimits) String() string {
	text, _ := json.Marshal(l) // it has only numbers
	return strings.ReplaceAll(string(text), `"`, "")
}

// UserQuery selects users.
type UserQuery struct {
	Paging
	Search string `json:"search,omitempty" doc:"a part of the name, in upper or lower case"`
	Prefix string `json:"prefix,omitempty" doc:"the start of the name; faster than search"`
	Group  string `json:"group,omitempty" doc:"only the members of this group"`
	Tenant string `json:"tenant,omitempty" doc:"only the users of this tenant"`
}

// UserGroupQuery selects groups of users.
type UserGroupQuery struct {
	Paging
	Search string `json:"search,omitempty" doc:"a part of the name, in upper or lower case"`
}

// UserRef names a user, or a group of users.
type UserRef struct {
	Name string `json:"name"`
}

// UserVersionRef names a user or a group that is to be changed.
type UserVersionRef struct {
	Name    string `json:"name"`
	Version string `json:"version,omitempty" doc:"the status is 409 if it has another one"`
}

// UserFields are the fields of a user that a request sets. The others stay as they are.
type UserFields struct {
	Groups     *[]string          `json:"groups,omitempty"`
	Rules      *[]string          `json:"rules,omitempty" doc:"such as: allow publish qos=0,1 retain=false sensors/%u/#"`
	Attributes *map[string]string `json:"attributes,omitempty"`
	Tenant     *string            `json:"tenant,omitempty"`
	MountPoint *string            `json:"mount_point,omitempty"`
	Networks   *[]string          `json:"networks,omitempty" doc:"from which it may connect, such as 192.0.2.0/24; an empty list removes them"`
	Limits     *UserLimits        `json:"limits,omitempty" doc:"replaces all its limits"`
	Superuser  *bool              `json:"superuser,omitempty"`
	Disabled   *bool              `json:"disabled,omitempty"`
}

// CreateUserRequest creates a user.
type CreateUserRequest struct {
	Name     string `json:"name"`
	Password string `json:"password,omitempty" audit:"-" doc:"default: one is generated"`
	UserFields
}

// ChangeUserRequest changes a user.
type ChangeUserRequest struct {
	Name    string `json:"name"`
	Version string `json:"version" doc:"the one that you have read; the status is 409 if the user has another one"`
	UserFields
}

// PasswordRequest gives a user another password.
type PasswordRequest struct {
	UserVersionRef
	Password string `json:"password,omitempty" audit:"-" doc:"default: one is generated"`
}

// UserWithPassword is a user whose password has just been set.
type UserWithPassword struct {
	User
	Password string `json:"password,omitempty" doc:"if it was generated; it is never shown again"`
}

// UserGroup is a group of users.
type UserGroup struct {
	Name     string      `json:"name"`
	Rules    []string    `json:"rules,omitempty"`
	Networks *[]string   `json:"networks,omitempty" doc:"from which members may connect; if a request omits them, they stay"`
	Limits   *UserLimits `json:"limits,omitempty" doc:"of each member; if a request omits them, they stay"`
	Version  string      `json:"version,omitempty" doc:"in a request the one that you have read, or none to create the group"`
}

// UserPolicy is what applies to all users.
type UserPolicy struct {
	Order          string   `json:"order,omitempty" enum:"deny-wins as-written longest-wins" doc:"which of several rules decides; default deny-wins"`
	Rules          []string `json:"rules,omitempty" doc:"for all clients, after their own"`
	Anonymous      bool     `json:"anonymous,omitempty" doc:"clients without a user name may connect"`
	AnonymousRules []string `json:"anonymous_rules,omitempty"`
	Version        string   `json:"version" doc:"in a request the one that you have read"`
}

// NamedUserFields are the fields of a user that are to change.
type NamedUserFields struct {
	Name string `json:"name"`
	UserFields
}

// UserChange is a change that is not made yet. Exactly one field is set, and versions are ignored.
type UserChange struct {
	User   *NamedUserFields `json:"user,omitempty"`
	Group  *UserGroup       `json:"group,omitempty"`
	Policy *UserPolicy      `json:"policy,omitempty"`
}

// UserEffect says what a change would do to the clients that have a session.
type UserEffect struct {
	Clients      int    `json:"clients" doc:"to which the user, the group or the policy applies"`
	Disconnected int    `json:"disconnected" doc:"of these, the ones that would be disconnected"`
	Losing       int    `json:"losing" doc:"of the others, those with a subscription that would no longer be allowed"`
	Partial      bool   `json:"partial,omitempty" doc:"there may be more, because not all were looked at"`
	Summary      string `json:"summary" doc:"the same in plain English"`
}

// AccessQuery asks whether a user may do something.
type AccessQuery struct {
	Name     string `json:"name,omitempty" doc:"of the user; none for anonymous clients"`
	Action   string `json:"action" enum:"publish subscribe"`
	Topic    string `json:"topic" doc:"as the client sends it, without its mount point"`
	QoS      int    `json:"qos,omitempty"`
	Retain   bool   `json:"retain,omitempty"`
	ClientID string `json:"client_id,omitempty" doc:"for rules with %c"`
}

// Access says whether a user may do something.
type Access struct {
	Allowed bool   `json:"allowed"`
	Topic   string `json:"topic" doc:"what the rules were applied to, with the mount point"`
	Rule    string `json:"rule,omitempty" doc:"the rule that decides"`
	Reason  string `json:"reason"`
}

// ImportRequest has the options of an import. The file is the body.
type ImportRequest struct {
	File                 string `json:"file,omitempty" doc:"its name, for errors and the log"`
	Format               string `json:"format,omitempty" enum:"yaml csv mosquitto-passwords mosquitto-acl json" doc:"default: the one that the file looks like"`
	Existing             string `json:"existing,omitempty" enum:"refuse keep update" doc:"what happens to those that exist and differ; default refuse"`
	DryRun               bool   `json:"dry_run,omitempty" doc:"only check and count"`
	IgnoreUnknownColumns bool   `json:"ignore_unknown_columns,omitempty" doc:"of a CSV file; by default they are mistakes"`
	GeneratePasswords    bool   `json:"generate_passwords,omitempty" doc:"for new users without one"`
	RandomPasswords      bool   `json:"random_passwords,omitempty" doc:"the passwords in the file are random and have at least 16 characters, so they get a fast hash"`
	PBKDF2               string `json:"pbkdf2,omitempty" enum:"sha1 sha256 sha512" doc:"hexadecimal hashes are from PBKDF2 with this digest"`
	Iterations           int    `json:"iterations,omitempty" doc:"of PBKDF2; default 4096"`
}

// ImportEvent is a line in the response to an import.
type ImportEvent struct {
	Kind      string   `json:"kind" enum:"progress passwords ended"`
	Done      int      `json:"done,omitempty"`
	Total     int      `json:"total,omitempty"`
	Passwords string   `json:"passwords,omitempty" doc:"the next part of a CSV file with generated passwords; they are never shown again"`
	Created   int      `json:"created,omitempty"`
	Updated   int      `json:"updated,omitempty"`
	Unchanged int      `json:"unchanged,omitempty"`
	Notes     []string `json:"notes,omitempty" doc:"what may not work as you expect"`
	Error     string   `json:"error,omitempty" doc:"why the import has ended early"`
}

// ExportRequest has the options of an export.
type ExportRequest struct {
	Format string `json:"format,omitempty" enum:"yaml csv mosquitto-passwords mosquitto-acl" doc:"default yaml"`
	Hashes bool   `json:"hashes,omitempty" doc:"include the hashes of the passwords"`
}
