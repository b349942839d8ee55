// Package sharerules says which shared groups the access rules have closed.
//
// A rule names a group if its filter begins with "$share/" and the ShareName. The group is then
// closed: a client may join it only if such a rule allows that, whoever has the rule. So the
// decision needs more than the rules of one client, and with several sources of users it needs more
// than one source.
//
// Each Authorizer of this module tells which groups its rules name (StateIn), and keeps its own
// clients out of these. It calls Joining.Admit when it lets a client in. An Authorizer that
// combines others uses Guard, which keeps out the clients of the sources whose rules do not name
// the group.
//
// The broker closes some groups and topics by itself; see engine/auth_closed.go.
package sharerules

import (
	"context"
	"strings"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// Prefix begins the filter of a rule that names a group.
const Prefix = "$share/"

// Split returns the ShareName that the filter of a rule names, and what follows that. It returns
// "" and the whole filter if the rule names no group.
func Split(filter string) (shareName, rest string) {
	after, ok := strings.CutPrefix(filter, Prefix)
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

// Set counts the rules that name each group.
type Set map[Group]int

// Add counts the group that the filter of a rule names, if there is one.
func (s Set) Add(tenant, filter string) {
	if shareName, _ := Split(filter); shareName != "" {
		s[Group{tenant, shareName}]++
	}
}

// StateOf returns Closed if a rule names g, and otherwise Open.
func (s Set) StateOf(g Group) State {
	if s[g] > 0 || s[Group{AllTenants, g.ShareName}] > 0 {
		return Closed
	}
	return Open
}

// State says who may join a group. Of the States of several Authorizers, the greatest counts.
type State int

// The values of State.
const (
	NoRules State = iota // there are no rules that could name a group
	Open                 // no rule names the group
	Unknown              // the rules cannot be read, as those in the code of a program
	Closed               // a rule names the group
)

// Rules is an Authorizer, or a source of one, that knows which groups its rules name. A public type
// embeds a Handle instead.
type Rules interface {
	// StateOf may wait for the rules to be loaded. It returns Closed if ctx ends first.
	StateOf(ctx context.Context, g Group) State
}

// Handle has the Rules of the type that embeds it. It has no exported method, since that would
// become part of the public API.
type Handle struct {
	stateOf func(context.Context, Group) State
}

// NewHandle returns the Handle for a function that implements Rules.
func NewHandle(stateOf func(context.Context, Group) State) Handle { return Handle{stateOf} }

func (h *Handle) shareRules() *Handle { return h }

// StateIn returns what an Authorizer knows about a group. The Authorizer may be nil.
func StateIn(ctx context.Context, authorizer any, g Group) State {
	switch a := authorizer.(type) {
	case nil:
		return NoRules
	case Rules:
		return a.StateOf(ctx, g)
	case interface{ shareRules() *Handle }:
		return a.shareRules().stateOf(ctx, g)
	}
	return Unknown
}

// DeadLetters begins the topics of the notices of dead letters.
const DeadLetters = "$dead-letter/"

// IsPrivate reports whether a TopicFilter is for topics on which the broker publishes the messages
// of other clients. No wildcard matches a first level that begins with "$".
func IsPrivate(filter string) bool { return strings.HasPrefix(filter, DeadLetters) }

// ErrClosed refuses a client that no rule allows to join a closed group.
var ErrClosed = &errs.Error{
	ReasonCode: packets.NotAuthorized,
	Reason: "this shared group is closed: joining it needs an access rule for $share/GROUP/FILTER, " +
		"or an Authorizer that calls AdmitToGroup",
}

// Right is something that a client gets only by a rule that names it, or as a superuser. A *Right
// is also the key of an *atomic.Bool in the context of Require.
type Right struct{ refusal error }

// Joining is the right to join a closed group, and Private the right to read private topics.
var (
	Joining = &Right{ErrClosed}
	Private = &Right{&errs.Error{
		ReasonCode: packets.NotAuthorized,
		Reason:     "these topics carry the messages of others, and need an access rule that names them",
	}}
)

// Admit tells Require that the client has the right.
func (r *Right) Admit(ctx context.Context) {
	if admitted, ok := ctx.Value(r).(*atomic.Bool); ok {
		admitted.Store(true)
	}
}

// AdmitSuperuser is Admit for all rights.
func AdmitSuperuser(ctx context.Context) {
	Joining.Admit(ctx)
	Private.Admit(ctx)
}

// IsRequired reports whether ctx comes from Require.
func (r *Right) IsRequired(ctx context.Context) bool { return ctx.Value(r) != nil }

// Require returns a function that calls authorize, and also refuses the request unless authorize
// has called Admit.
func (r *Right) Require(authorize func(context.Context) error) func(context.Context) error {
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

// Guard returns the result of authorize. If all has closed the group, it also requires Joining. g
// is the zero Group for a request that joins none.
func Guard(ctx context.Context, all Rules, g Group, authorize func(context.Context) error) error {
	if g.ShareName != "" && all.StateOf(ctx, g) == Closed {
		authorize = Joining.Require(authorize)
	}
	return authorize(ctx)
}
