package access

import (
	"context"
	"strings"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// This file says which shared groups the access rules have closed.
//
// A rule names a group if its filter begins with "$share/" and the ShareName. The group is then
// closed: a client may join it only if such a rule allows that, whoever has the rule. So the
// decision needs more than the rules of one client, and with several sources of users it needs more
// than one source.
//
// Each Authorizer of this module tells which groups its rules name (GroupStateIn), and keeps its
// own clients out of these. It calls GroupJoining.Admit when it lets a client in. An Authorizer
// that combines others uses GuardGroups, which keeps out the clients of the sources whose rules do
// not name the group.
//
// The broker closes some groups and topics by itself; see engine/auth_closed.go.

// GroupPrefix begins the filter of a rule that names a group.
const GroupPrefix = "$share/"

// SplitGroup returns the ShareName that the filter of a rule names, and what follows that. It
// returns "" and the whole filter if the rule names no group.
func SplitGroup(filter string) (shareName, rest string) {
	after, ok := strings.CutPrefix(filter, GroupPrefix)
	if !ok {
		return "", filter
	}
	shareName, rest, _ = strings.Cut(after, "/")
	return strings.ReplaceAll(shareName, "%%", "%"), rest
}

// Group stands for the shared groups that have one ShareName in one tenant.
type Group struct {
	Tenant    string // "" for the clients without one
	ShareName string
}

// AllTenants is the tenant of a rule that belongs to no single user. No tenant has this name.
const AllTenants = "+"

// GroupSet counts the rules that name each group.
type GroupSet map[Group]int

// Add counts the group that the filter of a rule names, if there is one.
func (s GroupSet) Add(tenant, filter string) {
	if shareName, _ := SplitGroup(filter); shareName != "" {
		s[Group{tenant, shareName}]++
	}
}

// StateOf returns GroupClosed if a rule names g, and otherwise GroupOpen.
func (s GroupSet) StateOf(g Group) GroupState {
	if s[g] > 0 || s[Group{AllTenants, g.ShareName}] > 0 {
		return GroupClosed
	}
	return GroupOpen
}

// GroupState says who may join a group. Of the States of several Authorizers, the greatest counts.
type GroupState int

// The values of GroupState.
const (
	GroupNoRules GroupState = iota // there are no rules that could name a group
	GroupOpen                      // no rule names the group
	GroupUnknown                   // the rules cannot be read, as those in the code of a program
	GroupClosed                    // a rule names the group
)

// GroupRules is an Authorizer, or a source of one, that knows which groups its rules name. A public
// type embeds a GroupHandle instead.
type GroupRules interface {
	// StateOf may wait for the rules to be loaded. It returns GroupClosed if ctx ends first.
	StateOf(ctx context.Context, g Group) GroupState
}

// GroupHandle has the GroupRules of the type that embeds it. It has no exported method, since that
// would become part of the public API.
type GroupHandle struct {
	stateOf func(context.Context, Group) GroupState
}

// NewGroupHandle returns the GroupHandle for a function that implements GroupRules.
func NewGroupHandle(stateOf func(context.Context, Group) GroupState) GroupHandle {
	return GroupHandle{stateOf}
}

func (h *GroupHandle) shareRules() *GroupHandle { return h }

// GroupStateIn returns what an Authorizer knows about a group. The Authorizer may be nil.
func GroupStateIn(ctx context.Context, authorizer any, g Group) GroupState {
	switch a := authorizer.(type) {
	case nil:
		return GroupNoRules
	case GroupRules:
		return a.StateOf(ctx, g)
	case interface{ shareRules() *GroupHandle }:
		return a.shareRules().stateOf(ctx, g)
	}
	return GroupUnknown
}

// DeadLettersTopic begins the topics of the notices of dead letters.
const DeadLettersTopic = "$dead-letter/"

// IsPrivateGroup reports whether a TopicFilter is for topics on which the broker publishes the
// messages of other clients, or the presence of a tenant's client. No wildcard matches a first
// level that starts with "$".
func IsPrivateGroup(filter string) bool {
	return strings.HasPrefix(filter, DeadLettersTopic) || isTenantPresence(filter)
}

// ErrGroupClosed refuses a client that no rule allows to join a closed group.
var ErrGroupClosed = &errs.Error{
	ReasonCode: packets.NotAuthorized,
	Reason: "this shared group is closed: joining it needs an access rule for $share/GROUP/FILTER, " +
		"or an Authorizer that calls AdmitToGroup",
}

// GroupPermission is something that a client gets only by a rule that names it, or as a superuser.
// A *GroupPermission is also the key of an *atomic.Bool in the context of Require.
type GroupPermission struct{ refusal error }

// Joining is the right to join a closed group, and GroupPrivate the right to read private topics.
var (
	GroupJoining = &GroupPermission{ErrGroupClosed}
	GroupPrivate = &GroupPermission{&errs.Error{
		ReasonCode: packets.NotAuthorized,
		Reason:     "these topics carry the data of others, and need an access rule that names them",
	}}
)

// Admit tells Require that the client has the right.
func (r *GroupPermission) Admit(ctx context.Context) {
	if admitted, ok := ctx.Value(r).(*atomic.Bool); ok {
		admitted.Store(true)
	}
}

// AdmitSuperuser is Admit for all rights.
func AdmitSuperuser(ctx context.Context) {
	GroupJoining.Admit(ctx)
	GroupPrivate.Admit(ctx)
}

// IsRequired reports whether ctx comes from Require.
func (r *GroupPermission) IsRequired(ctx context.Context) bool { return ctx.Value(r) != nil }

// Require returns a function that calls authorize, and also refuses the request unless authorize
// has called Admit.
func (r *GroupPermission) Require(authorize func(context.Context) error,
) func(context.Context) error {
	return func(ctx context.Context) error {
		admitted := new(atomic.Bool)
		if err := authorize(context.WithValue(ctx, r, admitted)); err != nil {
			return err
		}
		if !admitted.Load() {
			return r.refusal
		}
		r.Admit(ctx) // for a Require around this one
		return nil
	}
}

// GuardGroups returns the result of authorize. If all has closed the group, it also requires
// Joining. g is the zero Group for a request that joins none.
func GuardGroups(ctx context.Context, all GroupRules, g Group,
	authorize func(context.Context) error,
) error {
	if g.ShareName != "" && all.StateOf(ctx, g) == GroupClosed {
		authorize = GroupJoining.Require(authorize)
	}
	return authorize(ctx)
}
