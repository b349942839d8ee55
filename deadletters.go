package shoal

import (
	"context"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/operate/inspect"
)

// A dead letter is a message that a bridge has set aside, because it cannot deliver it. The broker
// keeps the dead letters of each bridge as it keeps a queue. The rules of package bridge/rules are
// the bridge "shoal.rules".

// WithDeadLetterLimits limits the dead letters of each bridge by their size together, and by the
// time since they were set aside. Beyond the size, the oldest are dropped. A letter counts with its
// message, its reason and about 200 bytes. Zero gives the defaults, 1 GiB and seven days.
func WithDeadLetterLimits(bytes int64, age time.Duration) Option {
	return func(c *config) { c.deadLetters = deadletters.Limits{Bytes: bytes, Age: age} }
}

// Refusal says why a bridge sets a message aside; see [BridgeHost.SetAside].
type Refusal struct {
	// Reason is for the operator. Dead letters are counted by its text before the first colon that
	// is followed by a space and a quotation mark, so put what differs for each message there.
	Reason string
	// Rule names the part of the bridge that has failed, if there are several, for the operator.
	// Key is for the bridge itself, which can thus repeat only that part.
	Rule, Key string
	Retry     Retry
}

// Retry says whether a dead letter is sent again without an operator. No letter is after the
// Message Expiry Interval of its message.
type Retry uint8

// The values of Retry.
const (
	// RetryNever is for a message that the bridge itself cannot read or convert.
	RetryNever Retry = iota
	// RetryInDoubt is for a message that the other system has refused. That system may refuse
	// everything at present, so the letter is sent again until it is refused although the bridge
	// has delivered a later message.
	RetryInDoubt
	// RetryAlways is for a message that has been refused because the other system lacks something
	// for it, such as a partition or a topic. Such letters are sent again for as long as they are
	// kept, a few at a time, and all of them when one is accepted.
	RetryAlways
)

// SetAside keeps a message from the bridge's subscription as a dead letter. It returns at once. The
// bridge must then call [Message.Acknowledge], which takes effect when the letter is stored.
//
// A letter that is sent again comes from the subscription like a new message, with its ID and its
// Time, and is removed when the bridge acknowledges it. If the bridge sets it aside again, it
// stays.
func (h *BridgeHost) SetAside(m *Message, why Refusal) {
	if m.delivery == nil {
		return
	}
	keeper := h.keeper()
	if keeper == nil || !m.delivery.IsFrom(keeper.Subscription()) {
		m.delivery.Hold() // its subscription has ended, and the next one gets the message again
		return
	}
	refusal := deadletters.Refusal{
		Reason: why.Reason, Rule: why.Rule, Key: why.Key, Retry: deadletters.Retry(why.Retry),
	}
	if keeper.Add(new(m.toEngine()), m.delivery, refusal) {
		h.setAside.Add(1)
		h.letters.Add(time.Now(), why.Reason, h.delivered.Load()+keeper.Subscription().Delivered())
	}
}

// Refusal returns why the message was set aside, if it is a dead letter that is sent again.
func (m *Message) Refusal() (why Refusal, ok bool) {
	if m.delivery == nil {
		return why, false
	}
	r, ok := deadletters.RefusalOf(m.delivery)
	return Refusal{Reason: r.Reason, Rule: r.Rule, Key: r.Key, Retry: Retry(r.Retry)}, ok
}

// DeadLetterQuery selects the dead letters of a bridge that match all of its fields that are set.
// The bridge need not exist any more.
type DeadLetterQuery struct {
	Bridge string   // required
	IDs    []uint64 // up to 1,000
	Reason string   // that of a DeadLetter, or of a DeadLetterReason
	Rule   string
	// Payloads asks DeadLettersPage for the payloads and the properties.
	Payloads bool
}

// DeadLetter is a message that a bridge has set aside.
type DeadLetter struct {
	// ID identifies the letter among those of its bridge. A letter gets a new one if an operator
	// sends it again and it is refused for another reason.
	ID         uint64
	Reason     string
	Rule       string
	SetAsideAt time.Time
	ArrivedAt  time.Time // see Message.Time
	MessageID  string    // Message.ID, in hexadecimal
	Message    MessageInfo
}

// DeadLetterCounts is the result of [Broker.CountDeadLetters].
type DeadLetterCounts struct {
	Count int
	Bytes int // of the payloads
	// Reasons has the most frequent first. After 100 different ones, all further letters are
	// counted in one item without a Reason.
	Reasons []DeadLetterReason
	// Dropped counts all letters of the bridge that were dropped at a limit, as far as the running
	// nodes remember.
	Dropped uint64
}

// DeadLetterReason counts the dead letters with the same reason and rule.
type DeadLetterReason struct {
	Reason      string // without the value that it quotes; see Refusal.Reason
	Rule        string
	Count       int
	First, Last time.Time // when they were set aside
}

// DeadLettersPage returns a page of dead letters, the oldest first. Like the following methods, it
// works on any node.
func (b *Broker) DeadLettersPage(ctx context.Context, q DeadLetterQuery, p Paging,
) (Page[DeadLetter], error) {
	return onePage[DeadLetter](ctx, b.inspector.DeadLetters, q, p)
}

// CountDeadLetters counts dead letters by their reasons. It reads all of them from the disk;
// [BridgeStatus] has their number without that.
func (b *Broker) CountDeadLetters(ctx context.Context, q DeadLetterQuery,
) (DeadLetterCounts, error) {
	counts, err := b.inspector.CountDeadLetters(ctx, inspect.DeadLetterQuery(q))
	return publicResult[DeadLetterCounts](counts, err)
}

// ResendDeadLetters has the bridge send dead letters again, and returns their number without
// waiting for that. Each is kept until it has been delivered. If the bridge is restarted or moves
// to another node before that, the call must be repeated for the rest.
func (b *Broker) ResendDeadLetters(ctx context.Context, q DeadLetterQuery) (int, error) {
	if !b.IsWitness() && b.bridges.find(q.Bridge) == nil {
		return 0, fmt.Errorf("%w: there is no bridge %q that could send dead letters again",
			ErrInvalidArgument, q.Bridge)
	}
	return publicResult[int](b.inspector.ResendDeadLetters(ctx, inspect.DeadLetterQuery(q)))
}

// DiscardDeadLetters drops dead letters with the reason [DropCleared], and returns their number
// when that is stored. A letter that is being sent again may still arrive.
func (b *Broker) DiscardDeadLetters(ctx context.Context, q DeadLetterQuery) (int, error) {
	return publicResult[int](b.inspector.DiscardDeadLetters(ctx, inspect.DeadLetterQuery(q)))
}
