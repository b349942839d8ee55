package deadletters

import (
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Retry says whether a letter is sent again without an operator. See shoal.Retry.
type Retry uint8

// The values of Retry, which are stored.
const (
	RetryNever Retry = iota
	RetryInDoubt
	RetryAlways
)

// Refusal says why a bridge has dead-lettered a message. See shoal.Refusal.
type Refusal struct {
	Reason string
	Rule   string
	Key    string
	Retry  Retry
}

// Letter is a dead letter. Its times are in Unix nanoseconds.
type Letter struct {
	Refusal
	ID        uint64 // 0 until it is stored
	At        int64  // when the message was set aside
	Arrived   int64
	Forwarded bool
	Message   *core.Message
}

// SessionID returns the ClientID of the session with the letters of a bridge. It is also the topic
// to which that session subscribes.
func SessionID(bridge string) string { return naming.DeadLettersPrefix + bridge }

// Peek returns the topic and the publisher of the message in a stored letter, or "".
func Peek(payload []byte) (topic, publisher string) {
	l := decode(0, payload)
	if l == nil {
		return "", ""
	}
	return l.Message.TopicName, l.Message.Publisher
}

// encode returns the payload of the message in which a letter is stored.
func (l *Letter) encode() []byte {
	b := slices.Grow(record.New(), len(l.Reason)+l.Message.Cost())
	b = codec.AppendUint(b, uint64(l.At))
	b = codec.AppendUint(b, uint64(l.Arrived))
	b = append(b, byte(l.Retry))
	b = codec.AppendBool(b, l.Forwarded)
	b = codec.AppendString(b, l.Reason)
	b = codec.AppendString(b, l.Rule)
	b = codec.AppendString(b, l.Key)
	return record.AppendMessage(b, l.Message)
}

// decode returns the letter in a payload, to which it refers, or nil if there is none.
func decode(id uint64, payload []byte) *Letter {
	r, err := record.Open(payload)
	if err != nil {
		return nil
	}
	l := &Letter{ID: id, At: int64(r.Uint()), Arrived: int64(r.Uint())}
	l.Retry = Retry(r.Byte())
	l.Forwarded = r.Bool()
	l.Reason = r.String()
	l.Rule = r.String()
	l.Key = r.String()
	l.Message = record.ReadMessage(r)
	if r.Err() != nil {
		return nil
	}
	return l
}

// Kind returns the reason without the value that it quotes, so that letters can be counted by it.
func (l *Letter) Kind() string {
	kind, _, _ := strings.Cut(l.Reason, `: "`)
	return kind
}

// identity is the same for two letters if a message has been dead-lettered twice by the same part
// of a bridge.
type identity struct {
	message          core.ID
	topic, rule, key string
}

func (l *Letter) identity() identity {
	return identity{l.Message.ID, l.Message.TopicName, l.Rule, l.Key}
}

// maxReason is the most bytes of a reason.
const maxReason = 1024

// Shorten returns the start of a reason, as valid UTF-8.
func Shorten(reason string) string {
	if len(reason) > maxReason {
		reason = reason[:maxReason] + "…"
	}
	return strings.ToValidUTF8(reason, "\uFFFD")
}
