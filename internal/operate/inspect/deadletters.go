package inspect

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/monitor"
)

// DeadLetterQuery is the internal form of shoal.DeadLetterQuery.
type DeadLetterQuery struct {
	Bridge   string
	IDs      []uint64
	Reason   string
	Rule     string
	Payloads bool
}

// DeadLetter is the internal form of shoal.DeadLetter.
type DeadLetter struct {
	ID         uint64
	Reason     string
	Rule       string
	SetAsideAt time.Time
	ArrivedAt  time.Time
	MessageID  string
	Message    monitor.MessageInfo
}

// DeadLetterCounts is the internal form of shoal.DeadLetterCounts.
type DeadLetterCounts struct {
	Count   int
	Bytes   int
	Reasons []DeadLetterReason
	Dropped uint64
}

// DeadLetterReason is the internal form of shoal.DeadLetterReason.
type DeadLetterReason struct {
	Reason      string
	Rule        string
	Count       int
	First, Last time.Time
}

// letterCalls are the requests to the owner node of the dead letters of a bridge.
type letterCalls struct {
	list    call[partRequest[DeadLetterQuery], part[DeadLetter]]
	count   call[DeadLetterQuery, DeadLetterCounts]
	resend  call[DeadLetterQuery, int]
	discard call[DeadLetterQuery, int]
	storeOf func(bridge string) *deadletters.Store
}

func (in *Inspector) handleDeadLetters() {
	in.letters.list = handle(in, "dead letters", in.serveDeadLetters)
	in.letters.count = handle(in, "count dead letters", in.serveCountDeadLetters)
	in.letters.resend = handle(in, "resend dead letters", in.serveResendDeadLetters)
	in.letters.discard = handle(in, "discard dead letters", in.serveDiscardDeadLetters)
}

// SetStores must be called before the broker starts. storeOf returns nil unless a bridge is active
// on this node.
func (in *Inspector) SetStores(storeOf func(bridge string) *deadletters.Store) {
	in.letters.storeOf = storeOf
}

// lettersTimeout is how long a request may take that reads all dead letters of a bridge.
const lettersTimeout = time.Minute

// askForLetters is actOnOwner for the dead letters that q selects. A bridge that has never had one
// has no session for them, and its answer is zero.
func askForLetters[Request, Answer any](ctx context.Context, in *Inspector, q *DeadLetterQuery,
	limit time.Duration, ask call[Request, Answer], r Request,
) (a Answer, err error) {
	switch {
	case q.Bridge == "":
		return a, invalid("the name of the bridge is empty")
	case len(q.IDs) > MaxLimit:
		return a, invalid("there are %d IDs; give up to %d at a time", len(q.IDs), MaxLimit)
	case q.IDs != nil && len(q.IDs) == 0: // the owner node would take it for a list that is not set
		return a, nil
	}
	a, err = actOnOwner(ctx, in, deadletters.SessionID(q.Bridge), limit, ask, r)
	if errors.Is(err, errs.ErrNoSession) {
		return a, nil
	}
	return a, err
}

func (q *DeadLetterQuery) selection() *deadletters.Selection {
	return &deadletters.Selection{
		IDs: slices.Sorted(slices.Values(q.IDs)), Reason: q.Reason, Rule: q.Rule,
	}
}

// DeadLetters returns a page of the dead letters of a bridge. Their keys are their IDs.
func (in *Inspector) DeadLetters(ctx context.Context, q DeadLetterQuery, p Paging,
) (page Page[DeadLetter], _ error) {
	c, limit, err := parsePaging("dead letters", p)
	if err != nil {
		return page, err
	}
	own, err := askForLetters(ctx, in, &q, actionTimeout, in.letters.list,
		partRequest[DeadLetterQuery]{Query: q, After: c.After, Limit: limit})
	if err != nil {
		return page, err
	}
	return own.page(c), nil
}

func (in *Inspector) serveDeadLetters(ctx context.Context, r partRequest[DeadLetterQuery],
) (part[DeadLetter], error) {
	p := newPart[DeadLetter](r.Limit)
	after, err := strconv.ParseUint(cmp.Or(r.After, "0"), 10, 64)
	if err != nil {
		return p, invalid("the cursor is damaged; start without one")
	}
	queue, err := deadletters.Open(ctx, in.b, r.Query.Bridge)
	if err != nil {
		return p, err
	}
	began := time.Now()
	selection := r.Query.selection()
	err = queue.Each(ctx, selection, after, func(l *deadletters.Letter, selected bool) bool {
		key := strconv.FormatUint(l.ID, 10)
		if !selected {
			p.Last = key
			p.More = time.Since(began) > searchTime
			return !p.More
		}
		d := in.describeLetter(l, r.Query.Payloads)
		return p.add(key, &d, messageSize(&d.Message)+len(d.Reason))
	})
	return p, err
}

// maxLetterPayload is the most bytes of a payload in a DeadLetter; see shoal.MessageInfo.
const maxLetterPayload = 64 << 10

func (in *Inspector) describeLetter(l *deadletters.Letter, payloads bool) DeadLetter {
	m := l.Message
	id := codec.AppendFixed64(codec.AppendFixed64(nil, m.ID.Origin), m.ID.Number)
	d := DeadLetter{
		ID: l.ID, Reason: l.Reason, Rule: l.Rule, MessageID: hex.EncodeToString(id),
		SetAsideAt: in.b.Clock().Show(l.At), ArrivedAt: time.Unix(0, l.Arrived),
		Message: monitor.MessageInfo{
			TopicName: m.TopicName, QoS: m.QoS, Retain: m.Retain, Publisher: m.Publisher,
			User: m.User, Size: len(m.Payload),
			Age: max(0, time.Duration(in.b.Clock().Wall()-l.Arrived)),
		},
	}
	if m.Expires != 0 {
		d.Message.ExpiresAt = in.b.Clock().Show(m.Expires)
	}
	if payloads {
		d.Message.Payload = bytes.Clone(m.Payload[:min(len(m.Payload), maxLetterPayload)])
		d.Message.Properties = m.Properties
	}
	return d
}

// CountDeadLetters counts the dead letters that q selects.
func (in *Inspector) CountDeadLetters(ctx context.Context, q DeadLetterQuery,
) (DeadLetterCounts, error) {
	counts, err := askForLetters(ctx, in, &q, lettersTimeout, in.letters.count, q)
	if err != nil {
		return counts, err
	}
	counts.Dropped += droppedLetters(in.historyOf(ctx, deadletters.SessionID(q.Bridge)).Drops)
	return counts, nil
}

// droppedLetters returns the drops of a session with dead letters that no operator has asked for.
func droppedLetters(drops []monitor.DropCount) (n uint64) {
	for _, d := range drops {
		reason := metrics.DropReason(d.Reason)
		if reason != metrics.DropCleared && reason != metrics.DropSessionEnded {
			n += d.Count
		}
	}
	return n
}

// maxReasons limits the reasons that are counted separately.
const maxReasons = 100

func (in *Inspector) serveCountDeadLetters(ctx context.Context, q DeadLetterQuery,
) (counts DeadLetterCounts, _ error) {
	queue, err := deadletters.Open(ctx, in.b, q.Bridge)
	if err != nil {
		return counts, err
	}
	type key struct{ reason, rule string }
	places := make(map[key]int)
	err = queue.Each(ctx, q.selection(), 0, func(l *deadletters.Letter, selected bool) bool {
		if !selected {
			return true
		}
		counts.Count++
		counts.Bytes += len(l.Message.Payload)
		k := key{l.Kind(), l.Rule}
		at := in.b.Clock().Show(l.At)
		if _, known := places[k]; !known && len(places) >= maxReasons {
			k = key{}
		}
		if _, known := places[k]; !known {
			places[k] = len(counts.Reasons)
			counts.Reasons = append(counts.Reasons,
				DeadLetterReason{Reason: k.reason, Rule: k.rule, First: at})
		}
		r := &counts.Reasons[places[k]]
		r.Count++
		r.Last = at
		return true
	})
	slices.SortStableFunc(counts.Reasons,
		func(a, b DeadLetterReason) int { return b.Count - a.Count })
	counts.Dropped = droppedLetters(queue.Drops())
	return counts, err
}

// ResendDeadLetters has a bridge send the dead letters again that q selects.
func (in *Inspector) ResendDeadLetters(ctx context.Context, q DeadLetterQuery) (int, error) {
	return askForLetters(ctx, in, &q, lettersTimeout, in.letters.resend, q)
}

func (in *Inspector) serveResendDeadLetters(ctx context.Context, q DeadLetterQuery) (int, error) {
	queue, err := deadletters.Open(ctx, in.b, q.Bridge)
	if err != nil {
		return 0, err
	}
	store := in.letters.storeOf(q.Bridge)
	if store == nil { // the node on which the bridge becomes active fetches the session
		return 0, engine.ErrSessionBusy
	}
	return store.Resend(ctx, queue, q.selection())
}

// DiscardDeadLetters removes the dead letters that q selects.
func (in *Inspector) DiscardDeadLetters(ctx context.Context, q DeadLetterQuery) (int, error) {
	return askForLetters(ctx, in, &q, lettersTimeout, in.letters.discard, q)
}

func (in *Inspector) serveDiscardDeadLetters(ctx context.Context, q DeadLetterQuery) (int, error) {
	queue, err := deadletters.Open(ctx, in.b, q.Bridge)
	if err != nil {
		return 0, err
	}
	return queue.Discard(ctx, q.selection())
}
