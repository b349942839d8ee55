package session

import (
	"hash/crc32"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// A client gets a message under the name that it has asked for. So a subscription whose filter was
// rewritten has a mark among its Subscription Identifiers: a number that is too large to be one,
// and that stands for the Rewrite. Like an identifier, it is stored, moves with the session, and is
// copied to each message for the subscription. It is never sent. Marks need format level 4.

// firstMark is greater than every Subscription Identifier (section 3.8.2.1.2).
const firstMark = 1 << 28

// isMark reports whether a number among Subscription Identifiers is a mark.
func isMark(id uint32) bool { return id>>28 == 1 }

// MarkOf returns the mark of a Rewrite. It depends only on the client's template, so that it stays
// the same when rules are added or removed.
func MarkOf(r *topics.Rewrite) uint32 {
	return firstMark | crc32.ChecksumIEEE([]byte(r.Client()))%firstMark
}

// Identifiers returns ids without the marks. It does not change ids.
func Identifiers(ids []uint32) []uint32 {
	if !slices.ContainsFunc(ids, isMark) {
		return ids
	}
	return slices.DeleteFunc(slices.Clone(ids), isMark)
}

// Topics is what interceptors have decided about the topics of a connection, in the client's names.
// It never changes. Its methods accept nil.
type Topics struct {
	Subscriptions []packets.Subscription // that the broker makes for the client
	// HeadOf returns the levels that a stream has put before a topic, or "". It may be nil.
	HeadOf func(name string) string

	rewrites           []*topics.Rewrite
	byClient, byBroker filterlist.Index
}

// SetRewrites keeps rewrites. It is called before t is used.
func (t *Topics) SetRewrites(rewrites []*topics.Rewrite) {
	t.rewrites = rewrites
	t.byClient = filterlist.New(len(rewrites), func(i int) string {
		filter, _ := rewrites[i].Filters()
		return filter
	})
	t.byBroker = filterlist.New(len(rewrites), func(i int) string {
		_, filter := rewrites[i].Filters()
		return filter
	})
}

// ToBroker applies the first Rewrite that matches the TopicName of a message that the client
// publishes, and returns it too.
func (t *Topics) ToBroker(topic string) (string, *topics.Rewrite) {
	if t != nil {
		for i := range t.byClient.For(topic) {
			r := t.rewrites[i]
			if rewritten, ok := r.ToBroker(topic); ok {
				return rewritten, r
			}
		}
	}
	return topic, nil
}

// ToBrokerAndBack is ToBroker for a TopicFilter or a Response Topic, on which the client expects
// messages. It skips the Rewrites that cannot translate these back.
func (t *Topics) ToBrokerAndBack(topic string) (string, *topics.Rewrite) {
	if t == nil {
		return topic, nil
	}
	for i := range t.byClient.For(topic) {
		r := t.rewrites[i]
		rewritten, ok := r.ToBroker(topic)
		if !ok {
			continue
		}
		if _, ok := r.ToClient(rewritten); ok {
			return rewritten, r
		}
	}
	return topic, nil
}

// ToClient returns the name under which a client gets a message for subscriptions with these
// identifiers.
func (t *Topics) ToClient(name string, ids []uint32) string {
	if t == nil || !slices.ContainsFunc(ids, isMark) {
		return name
	}
	head := ""
	if t.HeadOf != nil {
		head = t.HeadOf(name)
	}
	topic := strings.TrimPrefix(name, head)
	for i := range t.byBroker.For(topic) {
		r := t.rewrites[i]
		if slices.Contains(ids, MarkOf(r)) {
			if asked, ok := r.ToClient(topic); ok {
				return head + asked
			}
		}
	}
	return name
}
