package admin

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/operate/adminapi"
)

// maxActions is how many entries of the audit log are kept for the dashboard.
const maxActions = 200

// actions has the latest entries of the audit log, the newest first.
type actions struct {
	mu     sync.Mutex
	latest []adminapi.Action
}

// audit logs who has requested an action, and whether it has failed.
func (h *Handler) audit(c *call, in any, err error) {
	a := adminapi.Action{
		Time: time.Now(), By: c.who.name, Address: c.r.RemoteAddr, Action: c.route.action,
		Details: details(in),
	}
	attrs := []any{"action", a.Action, "by", a.By, "address", a.Address, "details", a.Details}
	if err != nil {
		a.Error = fmt.Sprintf("%.500s", plain.Replace(err.Error()))
		h.cfg.Logger.Warn("operator action failed", append(attrs, "error", a.Error)...)
	} else {
		h.cfg.Logger.Info("operator action", attrs...)
	}
	h.actions.mu.Lock()
	defer h.actions.mu.Unlock()
	latest := h.actions.latest
	h.actions.latest = slices.Insert(latest[:min(len(latest), maxActions-1)], 0, a)
}

// details returns the parameters of a request, without secrets and payloads.
func details(in any) string {
	var parts []string
	v := reflect.ValueOf(in)
	for _, f := range adminapi.Fields(v.Type()) {
		switch value := v.FieldByIndex(f.Index); {
		case value.IsZero() || f.Tag.Get("audit") == "-":
		case value.Kind() == reflect.String:
			parts = append(parts, fmt.Sprintf("%s=%.500q", f.Key, value))
		default:
			parts = append(parts, fmt.Sprint(f.Key, "=", reflect.Indirect(value)))
		}
	}
	return strings.Join(parts, " ")
}

func (h *Handler) auditRoutes() {
	handle(h, route{
		pattern: "GET " + adminapi.Prefix + "/actions", role: RoleRead,
		summary: "List the latest 200 actions that were requested from this node",
	}, func(context.Context, *call, nothing) (adminapi.Actions, error) {
		h.actions.mu.Lock()
		defer h.actions.mu.Unlock()
		return adminapi.Actions{Items: append([]adminapi.Action{}, h.actions.latest...)}, nil
	})
}
