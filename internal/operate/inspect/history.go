package inspect

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/monitor"
)

// Each node remembers the sessions that have ended on it or moved away. Whoever describes a client
// asks all nodes for that, so a move carries none of it.

// historyTimeout is short, since a description is of use without the history.
const historyTimeout = 400 * time.Millisecond

func (in *Inspector) serveHistories(_ context.Context, ids []string,
) (map[string]monitor.History, error) {
	found := make(map[string]monitor.History)
	for _, id := range ids {
		if h, ok := in.b.Sessions().Histories().Get(id); ok {
			found[id] = h
		}
	}
	return found, nil
}

// historiesOf returns what the nodes that answer remember of some ClientIDs. It does not ask the
// silent ones.
func (in *Inspector) historiesOf(ctx context.Context, silent []Unanswered, ids ...string,
) map[string]monitor.History {
	nodes := slices.DeleteFunc(in.members(), func(node string) bool {
		return slices.ContainsFunc(silent, func(u Unanswered) bool { return u.Node == node })
	})
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	merged := make(map[string]monitor.History)
	for _, r := range askAll(ctx, nodes, in.histories, ids) {
		for id, own := range r.answer {
			h := merged[id]
			h.Merge(&own)
			merged[id] = h
		}
	}
	return merged
}

func (in *Inspector) historyOf(ctx context.Context, id string) monitor.History {
	return in.historiesOf(ctx, nil, id)[id]
}

func addDrops(d *monitor.ClientDetail, h *monitor.History) {
	d.Drops = monitor.AddDrops(d.Drops, h.Drops)
	d.Dropped = monitor.TotalDrops(d.Drops)
}

// endedClient describes a client whose session has ended. h.End is not nil.
func endedClient(h *monitor.History) monitor.ClientDetail {
	d := monitor.ClientDetail{Client: h.End.Client, DisconnectReason: h.End.DisconnectReason}
	d.State = monitor.Ended
	d.Refused = h.End.Refused
	d.ExpiresAt = h.End.At
	d.Subscriptions = 0
	d.Queued = 0
	d.InFlight = 0
	d.QueuedBytes = 0
	addDrops(&d, h)
	return d
}

// noSessionError is ErrNoSession with the end of the last session.
func noSessionError(id string, end *monitor.End) error {
	return fmt.Errorf("%w: %q. %s", errs.ErrNoSession, id, strings.TrimSuffix(endText(end), "."))
}

func moment(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// endText says how the last session and its last connection have ended.
func endText(end *monitor.End) string {
	text := fmt.Sprintf([...]string{
		monitor.EndedWithConnection: "Its last session ended with its connection at %s",
		monitor.EndedExpired:        "Its last session expired at %s",
		monitor.EndedDeleted:        "Its last session was deleted at %s",
		monitor.EndedReplaced:       "Its last session was discarded by a CONNECT at %s",
	}[min(end.Cause, monitor.EndedReplaced)], moment(end.At))
	text += ", with " + contents(&end.Client) + "."
	if end.DisconnectReason != "" {
		text += " Its last connection ended like this: " + end.DisconnectReason + "."
	}
	return text
}

func contents(c *monitor.Client) string {
	return fmt.Sprintf("%d messages and %d subscriptions", c.Queued+c.InFlight, c.Subscriptions)
}

// beginningText says since when a session exists, and why it started. own is from its owner node.
func (in *Inspector) beginningText(own monitor.Beginning, h *monitor.History) string {
	if b := h.Beginning; own.Cause == monitor.BeganMoved && b != nil &&
		b.MembershipIndex == in.cluster.AppliedIndex() && (h.End == nil || !b.At.Before(h.End.At)) {
		own = *b
	}
	at := moment(own.At)
	text := "The session exists since " + at + ", when the client connected and had none."
	switch own.Cause {
	case monitor.BeganMoved:
		return "The session is older than " + at + ", when it moved here from another node."
	case monitor.BeganRestored:
		return "The session is older than " + at + ", when it was restored after a restart, after " +
			"the failure of a node, or from a backup."
	case monitor.BeganCleanStart:
		text = "The session exists since " + at + ", when the client connected with Clean Start."
		if end := h.End; end != nil && end.Cause == monitor.EndedReplaced {
			return text + " That discarded a session with " + contents(&end.Client) + "."
		}
	}
	if h.End != nil {
		text += " " + endText(h.End)
	}
	return text
}

// discardedBy counts the messages that the last session had at its end, which may be nil. The drops
// of a ClientID leave them out.
func discardedBy(end *monitor.End) []monitor.DropCount {
	if end == nil || end.Cause == monitor.EndedWithConnection ||
		end.Client.Queued+end.Client.InFlight == 0 {
		return nil
	}
	return []monitor.DropCount{{
		Reason: string(metrics.DropSessionEnded), LastAt: end.At,
		Count: uint64(end.Client.Queued + end.Client.InFlight), //nolint:gosec // it is positive
	}}
}

// dropsText sums up the messages that were dropped. It is "" if there are none.
func dropsText(drops []monitor.DropCount) string {
	var parts []string
	for _, d := range drops {
		reason := d.Reason
		if reason == string(metrics.DropOffline) {
			reason += ", with QoS 0"
		}
		parts = append(parts, fmt.Sprintf("%d (%s), the last at %s", d.Count, reason, moment(d.LastAt)))
	}
	if parts == nil {
		return ""
	}
	return "Earlier messages of this ClientID were dropped: " + strings.Join(parts, "; ") + "."
}
