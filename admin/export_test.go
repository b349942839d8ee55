package admin

import "reflect"

// Route describes a route for the tests.
type Route struct {
	Pattern, Summary, Action, Consumes, Produces string
	Role                                         Role
	HasBody, Ours, Statistics                    bool
	In, Out                                      reflect.Type
}

func (h *Handler) Routes() (all []Route) {
	for _, r := range h.routes {
		all = append(all, Route{
			r.pattern, r.summary, r.action, r.consumes, r.produces, r.role, r.hasBody(),
			ours(r.pattern), r.statistics, r.in, r.out,
		})
	}
	return all
}
