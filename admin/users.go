package admin

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"

	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/topics"
)

// UserStore changes the users of MQTT clients and their rules. The Editor of package auth/redis
// implements it. Errors that match [io/fs.ErrNotExist], [io/fs.ErrExist] and [io/fs.ErrInvalid]
// become the statuses 404, 409 and 400.
type UserStore interface {
	// Users says for each user whether it may connect.
	Users(ctx context.Context) (map[string]bool, error)
	// AddUser stores a new user with a hash of the password.
	AddUser(ctx context.Context, name, password string, allow bool) error
	// ChangeUser keeps the password if it is empty, and keeps the previous value of allow if that
	// is nil. It returns whether the user may connect now.
	ChangeUser(ctx context.Context, name, password string, allow *bool) (bool, error)
	// DeleteUser deletes a user and its rules.
	DeleteUser(ctx context.Context, name string) error
	// Rules returns the rules for a name by topic filter, each as a decimal access number (0
	// nothing, 1 subscribe, 2 publish, 3 both) or as any other text.
	Rules(ctx context.Context, name string) (map[string]string, error)
	// SetRule adds or replaces a rule.
	SetRule(ctx context.Context, name, filter string, access int) error
	// DeleteRule deletes a rule.
	DeleteRule(ctx context.Context, name, filter string) error
}

type comqttUser struct {
	Username string `json:"username"`
	Allow    bool   `json:"allow"`
}

type comqttUserName struct {
	Username string `json:"username"`
}

type comqttRule struct {
	Topic  string `json:"topic"`
	Access int    `json:"access" doc:"0 nothing, 1 subscribe, 2 publish, 3 both; -1 for a rule that is not a number"`
	Rule   string `json:"rule,omitempty" doc:"the stored text of a rule that is not a number"`
	Note   string `json:"note,omitempty" doc:"in the answer to a change: why the filter looks mistyped"`
}

type comqttTopic struct {
	Topic string `json:"topic"`
}

type (
	userPath struct {
		Name string `json:"-" path:"username"`
	}
	addUserRequest struct {
		Username string `json:"username"`
		Password string `json:"password" audit:"-"`
		Allow    bool   `json:"allow,omitempty"`
	}
	changeUserRequest struct {
		userPath
		Password string `json:"password,omitempty" audit:"-"`
		Allow    *bool  `json:"allow,omitempty"`
	}
	setRuleRequest struct {
		userPath
		Topic  string `json:"topic"`
		Access *int   `json:"access"`
	}
	rulePath struct {
		userPath
		Filter string `json:"-" path:"filter"`
	}
)

// handleUsers adds a route that needs Config.Users.
func handleUsers[In, Out any](h *Handler, method, path, action, summary string,
	fn func(context.Context, UserStore, In) (Out, error),
) {
	rt := route{
		pattern: method + " /api/v1/auth/users" + path, role: RoleOperate, action: action,
		summary: summary,
	}
	if method == http.MethodGet {
		rt.role = RoleRead
	}
	handle(h, rt, func(ctx context.Context, _ *call, in In) (out Out, err error) {
		if h.cfg.Users == nil {
			return out, failf(http.StatusNotImplemented, "users and rules can be listed and changed "+
				"here only if they are in a source of the type redis; this broker has them elsewhere, "+
				"or has none")
		}
		return fn(ctx, h.cfg.Users, in)
	})
}

// userRoutes adds comqtt's paths for users and their rules.
func (h *Handler) userRoutes() {
	handleUsers(h, "GET", "", "", "List the users of MQTT clients", listUsers)
	handleUsers(h, "POST", "", "add user", "Add a user; only a hash of the password is stored",
		func(ctx context.Context, s UserStore, in addUserRequest) (comqttUser, error) {
			return comqttUser{in.Username, in.Allow},
				s.AddUser(ctx, in.Username, in.Password, in.Allow)
		})
	handleUsers(h, "PUT", "/{username}", "change user", "Change a user; what is omitted is kept",
		func(ctx context.Context, s UserStore, in changeUserRequest) (comqttUser, error) {
			allow, err := s.ChangeUser(ctx, in.Name, in.Password, in.Allow)
			return comqttUser{in.Name, allow}, err
		})
	handleUsers(h, "DELETE", "/{username}", "delete user", "Delete a user and its rules",
		func(ctx context.Context, s UserStore, in userPath) (comqttUserName, error) {
			return comqttUserName{in.Name}, s.DeleteUser(ctx, in.Name)
		})
	handleUsers(h, "GET", "/{username}/acl", "", "List the rules of a user", listRules)
	for _, method := range []string{"POST", "PUT"} {
		handleUsers(h, method, "/{username}/acl", "set rule", "Add or replace a rule", setRule)
	}
	handleUsers(h, "DELETE", "/{username}/acl/{filter...}", "delete rule", "Delete a rule",
		func(ctx context.Context, s UserStore, in rulePath) (comqttTopic, error) {
			return comqttTopic{in.Filter}, s.DeleteRule(ctx, in.Name, in.Filter)
		})
}

func listUsers(ctx context.Context, s UserStore, _ nothing) ([]comqttUser, error) {
	users, err := s.Users(ctx)
	list := make([]comqttUser, 0, len(users))
	for _, name := range slices.Sorted(maps.Keys(users)) {
		list = append(list, comqttUser{name, users[name]})
	}
	return list, err
}

func listRules(ctx context.Context, s UserStore, in userPath) ([]comqttRule, error) {
	rules, err := s.Rules(ctx, in.Name)
	list := make([]comqttRule, 0, len(rules))
	for _, filter := range slices.Sorted(maps.Keys(rules)) {
		rule := comqttRule{Topic: filter, Access: -1, Rule: rules[filter]}
		if access, err := strconv.Atoi(rule.Rule); err == nil {
			rule.Access = access
			rule.Rule = ""
		}
		list = append(list, rule)
	}
	return list, err
}

func setRule(ctx context.Context, s UserStore, in setRuleRequest) (comqttRule, error) {
	if in.Access == nil || *in.Access < 0 || *in.Access > 3 {
		return comqttRule{}, badRequestf("access must be 0 (nothing), 1 (subscribe), 2 (publish) " +
			"or 3 (both)")
	}
	if err := topics.ValidateFilter(in.Topic); err != nil {
		return comqttRule{}, badRequestf("topic: %v", err)
	}
	rule := comqttRule{Topic: in.Topic, Access: *in.Access}
	if err := textfile.TypoInFilter(rule.Topic, rule.Access != 3); err != nil {
		rule.Note = err.Error()
	}
	return rule, s.SetRule(ctx, in.Name, rule.Topic, rule.Access)
}
