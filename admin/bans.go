package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

const (
	// banSearchTime limits the search for the clients of a ban, because the ban waits for it.
	banSearchTime = time.Second
	// banNames is how many clients a summary names.
	banNames = 5
)

func (h *Handler) previewBan(ctx context.Context, _ *call, in api.BanRef) (api.BanEffect, error) {
	ban, err := parseBan(in)
	if err != nil {
		return api.BanEffect{}, err
	}
	if err := inventory.Of(h.cfg.Broker).AwaitCurrent(ctx); err != nil {
		return api.BanEffect{}, err
	}
	return h.effectOf(ctx, ban), nil
}

// extended returns what must be stored for a new ban, so that it does not weaken an existing ban of
// the same clients: the later end, and with it the reason, unless only the other ban has one.
func (h *Handler) extended(ctx context.Context, ban shoal.Ban) (shoal.Ban, error) {
	source := inventory.Of(h.cfg.Broker)
	if err := source.AwaitCurrent(ctx); err != nil {
		return ban, err
	}
	old := source.SameBan(inventory.Ban(ban))
	switch {
	case old == nil:
	case !ban.Until.IsZero() && (old.Until.IsZero() || old.Until.After(ban.Until)):
		ban.Until, ban.Reason = old.Until, cmp.Or(old.Reason, ban.Reason)
	default:
		ban.Reason = cmp.Or(ban.Reason, old.Reason)
	}
	return ban, nil
}

// optionalBan converts a ban that may be nil.
func optionalBan(ban *inventory.Ban) *api.Ban {
	if ban == nil {
		return nil
	}
	return new(banOf(shoal.Ban(*ban)))
}

func (h *Handler) markBanned(c *api.Client) {
	if !c.Program {
		c.Ban = optionalBan(inventory.Of(h.cfg.Broker).BanOf(c.ClientID, c.User, c.Address))
	}
}

// effectOf says whom a ban hits. A search that fails gives a partial result, and no error, so that
// an operator can still ban while a node is offline.
func (h *Handler) effectOf(ctx context.Context, ban shoal.Ban) (e api.BanEffect) {
	ctx, cancel := context.WithTimeout(ctx, banSearchTime)
	defer cancel()
	e.Existing = optionalBan(inventory.Of(h.cfg.Broker).SameBan(inventory.Ban(ban)))
	var names []string
	for c, err := range h.clientsOf(ctx, ban) {
		if err != nil {
			e.Partial = true
			break
		}
		e.Clients++
		if c.State == shoal.ClientConnected {
			e.Connected++
		}
		if len(names) < banNames {
			names = append(names, clientText(c.ClientID))
		}
	}
	switch {
	case e.Clients > 0:
		e.Summary = hitsText(e, names)
	case e.Partial:
		e.Summary = "It is unknown whom this ban hits, because the search was not completed."
	default:
		e.Summary = "This ban hits no client that the broker has now." + h.meantBy(ctx, ban)
	}
	return e
}

// clientsOf returns the sessions that match a ban.
func (h *Handler) clientsOf(ctx context.Context, ban shoal.Ban) iter.Seq2[shoal.Client, error] {
	if ban.ClientID == "" {
		q := shoal.ClientQuery{User: ban.Principal, Address: ban.Address}
		return h.cfg.Broker.Clients(ctx, q)
	}
	return func(yield func(shoal.Client, error) bool) {
		d, err := h.cfg.Broker.Client(ctx, ban.ClientID, shoal.ClientOptions{})
		if !errors.Is(err, shoal.ErrNoSession) {
			yield(d.Client, err)
		}
	}
}

func hitsText(e api.BanEffect, names []string) string {
	least, noun, verb := "", "clients", "are"
	if e.Partial {
		least = "at least "
	}
	if e.Clients == 1 {
		noun = "client"
	}
	if e.Connected == 1 {
		verb = "is"
	}
	if more := e.Clients - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return fmt.Sprintf("This ban hits %s%d %s, of which %d %s connected: %s.", least, e.Clients, noun,
		e.Connected, verb, strings.Join(names, ", "))
}

// meantBy suggests a ClientID or a user whose name differs from that of a ban only in its kind, its
// tenant, its case, or the white space around it. It returns "" if there is none.
func (h *Handler) meantBy(ctx context.Context, ban shoal.Ban) string {
	_, name := shoal.SplitTenant(cmp.Or(ban.ClientID, ban.Principal))
	name = strings.TrimSpace(name)
	if name == "" {
		return ""
	}
	for c, err := range h.cfg.Broker.Clients(ctx, shoal.ClientQuery{Search: name}) {
		switch _, id := shoal.SplitTenant(c.ClientID); {
		case err != nil:
			return ""
		case strings.EqualFold(strings.TrimSpace(id), name):
			return fmt.Sprintf(" Did you mean the ClientID %s?", clientText(c.ClientID))
		case strings.EqualFold(strings.TrimSpace(c.User), name):
			return fmt.Sprintf(" Did you mean the user %.100q?", c.User)
		}
	}
	return ""
}

// clientText names a client as it knows itself, with its tenant.
func clientText(clientID string) string {
	tenant, id := shoal.SplitTenant(clientID)
	if tenant == "" {
		return fmt.Sprintf("%.100q", id)
	}
	return fmt.Sprintf("%.100q of the tenant %q", id, tenant)
}
