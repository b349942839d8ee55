package admin

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

func (h *Handler) deadLetterRoutes() {
	handle(h, reads("/dead-letters", "List the dead letters of a bridge, the oldest first"),
		h.deadLetters)
	handle(h, reads("/dead-letters/count", "Count the dead letters of a bridge by their reasons"),
		h.countDeadLetters)
	handle(h, changes("POST", "/dead-letters/resend", "resend dead letters",
		"Have a bridge send dead letters again; each is kept until it is delivered"),
		h.changeDeadLetters(h.resendDeadLetters))
	handle(h, changes("DELETE", "/dead-letters", "discard dead letters", "Discard dead letters"),
		h.changeDeadLetters(h.cfg.Broker.DiscardDeadLetters))
}

func deadLetterQuery(s api.DeadLetterSelection) (shoal.DeadLetterQuery, error) {
	q := shoal.DeadLetterQuery{Bridge: s.Bridge, Reason: s.Reason, Rule: s.Rule}
	if s.IDs == "" {
		return q, nil
	}
	for text := range strings.SplitSeq(string(s.IDs), ",") {
		id, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
		if err != nil {
			return q, badRequestf("ids: %.40q is no ID of a dead letter; give whole numbers, "+
				"separated by commas", text)
		}
		q.IDs = append(q.IDs, id)
	}
	return q, nil
}

// checkBridge returns an error for a name that is probably mistyped. It is called when no dead
// letter was found, because those of a bridge that was removed can still be read and discarded.
func (h *Handler) checkBridge(ctx context.Context, name string) error {
	names := each(h.cfg.Broker.Bridges(), func(b shoal.BridgeStatus) string { return b.Name })
	for _, handler := range inventory.Of(h.cfg.Broker).Handlers() {
		names = append(names, handler.Letters.Name)
	}
	slices.Sort(names)
	if slices.Contains(names, name) || h.cfg.Broker.IsWitness() {
		return nil
	}
	kept, err := h.cfg.Broker.DeadLettersPage(ctx, shoal.DeadLetterQuery{Bridge: name},
		shoal.Paging{Limit: 1})
	if err != nil || len(kept.Items) > 0 {
		return err
	}
	return failf(http.StatusNotFound, "there is no bridge %.100q, and no dead letter of one; the "+
		"bridges are %q", name, names)
}

func (h *Handler) deadLetters(ctx context.Context, _ *call, in api.DeadLetterQuery,
) (none api.Page[api.DeadLetter], _ error) {
	q, err := deadLetterQuery(in.DeadLetterSelection)
	if err != nil {
		return none, err
	}
	q.Payloads = in.Payloads
	p, err := h.cfg.Broker.DeadLettersPage(ctx, q, shoal.Paging(in.Paging))
	if err == nil && len(p.Items) == 0 {
		err = h.checkBridge(ctx, in.Bridge)
	}
	return pageOf(p, deadLetterOf), err
}

func deadLetterOf(l shoal.DeadLetter) api.DeadLetter {
	return api.DeadLetter{
		ID: l.ID, Reason: l.Reason, Rule: l.Rule, SetAsideAt: l.SetAsideAt, ArrivedAt: l.ArrivedAt,
		MessageID: l.MessageID, Message: messageOf(l.Message),
	}
}

func (h *Handler) countDeadLetters(ctx context.Context, _ *call, in api.DeadLetterSelection,
) (none api.DeadLetterCounts, _ error) {
	q, err := deadLetterQuery(in)
	if err != nil {
		return none, err
	}
	c, err := h.cfg.Broker.CountDeadLetters(ctx, q)
	if err == nil && c.Count == 0 {
		err = h.checkBridge(ctx, in.Bridge)
	}
	return api.DeadLetterCounts{
		Bridge: in.Bridge, Count: c.Count, Bytes: c.Bytes, Dropped: c.Dropped,
		Reasons: each(c.Reasons, func(r shoal.DeadLetterReason) api.DeadLetterReason {
			return api.DeadLetterReason(r)
		}),
	}, err
}

// resendDeadLetters refuses the letters of a disabled rule. They would become dead letters again at
// once, and lose the reason that the operator needs to fix the rule.
func (h *Handler) resendDeadLetters(ctx context.Context, q shoal.DeadLetterQuery) (int, error) {
	if q.Bridge != inventory.RulesService || h.cfg.Rules == nil {
		return h.cfg.Broker.ResendDeadLetters(ctx, q)
	}
	rules, err := h.cfg.Rules.List(ctx)
	if err != nil {
		return 0, err
	}
	disabled := make(map[string]bool)
	for i := range rules.Items {
		if r := &rules.Items[i].Rule; r.Disabled {
			disabled[r.Name] = true
		}
	}
	var counts shoal.DeadLetterCounts
	if len(disabled) > 0 {
		counts, err = h.cfg.Broker.CountDeadLetters(ctx, q)
	}
	if err != nil {
		return 0, err
	}
	for _, r := range counts.Reasons {
		if disabled[r.Rule] {
			return 0, failf(http.StatusConflict, "the rule %q is disabled, so nothing is sent again; "+
				"enable it first, or select the dead letters of another rule", r.Rule)
		}
	}
	return h.cfg.Broker.ResendDeadLetters(ctx, q)
}

// changeDeadLetters returns the handler that calls change. It takes all dead letters only on
// request, so that an empty variable in a script does not select them.
func (h *Handler) changeDeadLetters(
	change func(context.Context, shoal.DeadLetterQuery) (int, error),
) func(context.Context, *call, api.DeadLetterRequest) (api.Count, error) {
	return func(ctx context.Context, _ *call, in api.DeadLetterRequest) (none api.Count, _ error) {
		if some := in.IDs != "" || in.Reason != "" || in.Rule != ""; some == in.All {
			return none, badRequestf("give either all, or some of ids, reason and rule")
		}
		q, err := deadLetterQuery(in.DeadLetterSelection)
		if err != nil {
			return none, err
		}
		n, err := change(ctx, q)
		if err == nil && n == 0 {
			err = h.checkBridge(ctx, in.Bridge)
		}
		return api.Count{Count: n}, err
	}
}
