package mqtt

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
)

// refusal is a message that is about to become a dead letter.
type refusal struct {
	m   *shoal.Message
	why shoal.Refusal
}

// errorOf says why the other broker has not accepted a message.
func errorOf(why session.Why, code packets.ReasonCode, topic string) *delivery.Error {
	e := &delivery.Error{Kind: delivery.Refused}
	switch why {
	case session.TooLarge:
		e.Err = errors.New("the message exceeds the Maximum Packet Size of the other broker")
	case session.Removed:
		e.Err = errors.New("the other broker closes the connection instead of acknowledging the message")
	default:
		e.Err = fmt.Errorf("the other broker refuses the message: %s (0x%02X)", code, byte(code))
	}
	if tenant, _ := shoal.SplitTenant(topic); tenant != "" && code == packets.NotAuthorized {
		e.Err = fmt.Errorf("%w; for the topics of tenants, it must name the user of the bridge in "+
			"WithTenantBridges (tenants.bridge-users)", e.Err)
	}
	if why == session.Refused && isTemporary(code) {
		e.Kind = delivery.Missing
	}
	return e
}

// setAside makes dead letters of the refused messages until ctx ends. The goroutine that learns of
// a refusal must not wait until a letter is published.
func (c *crossing) setAside(ctx context.Context) {
	topic := delivery.LetterTopic(c.h.Name())
	for c.refused.Wait(ctx) {
		for _, r := range c.refused.Take() {
			delivery.DeadLetter(ctx, c.h, topic, r.m, r.why)
		}
	}
}

// MQTT 3.1.1 cannot refuse a message, so a broker closes the connection instead.
const (
	// suspectAfter is the number of short connections in a row without an acknowledgement, after
	// which the first message in flight is dead-lettered.
	suspectAfter = 3
	// silentSuspectAfter replaces it for MQTT 5 if no reason was given. Such a broker would give
	// one, so the network is the likelier cause.
	silentSuspectAfter = 30
	// shortConnection is less than a connection lasts that is silent.
	shortConnection = 10 * time.Second
	// quickSuspects is how many messages in a row are dead-lettered before the pauses grow. The
	// other broker may refuse all messages in this way, and then the rest should keep their order.
	quickSuspects = 8
)

// messageFaults are the reason codes with which a DISCONNECT blames a message.
var messageFaults = []packets.ReasonCode{
	packets.MalformedPacket, packets.ProtocolError, packets.NotAuthorized, packets.TopicNameInvalid,
	packets.PacketTooLarge, packets.PayloadFormatInvalid, packets.RetainNotSupported,
	packets.QoSNotSupported,
}

// suspect is called after a connection that was accepted at began, and has ended with err without
// an acknowledgement. If the other broker seems to close each connection at the same message, it
// dead-letters that message. It reports whether the next connection is likely to get further.
func (c *crossing) suspect(began time.Time, err error) bool {
	refusal, hasReason := errors.AsType[*client.RefusedError](err)
	if hasReason && !slices.Contains(messageFaults, refusal.ReasonCode) ||
		!c.remote.HasUnanswered() || time.Since(began) > shortConnection {
		c.fruitless = 0
		return false
	}
	c.fruitless++
	limit := suspectAfter
	if c.b.cfg.Version >= packets.V5 && !hasReason {
		limit = silentSuspectAfter
	}
	if c.fruitless%limit != 0 {
		return false
	}
	if !c.remote.WithdrawFirst() {
		c.fruitless = 0
		return false
	}
	return c.fruitless <= suspectAfter*quickSuspects
}

// maxOvertaken limits the topics in overtaken.
const maxOvertaken = 1 << 16

// overtaken keeps a retained message that is sent late from replacing a newer one on the other
// broker. For the topics on which one was refused, it has the time of the newest that was accepted.
type overtaken struct {
	mu     sync.Mutex
	newest map[string]time.Time
}

// note records what has become of a retained message.
func (o *overtaken) note(m *shoal.Message, accepted bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	newest, known := o.newest[m.TopicName]
	if !known && (accepted || len(o.newest) >= maxOvertaken) {
		return
	}
	if accepted && m.Time().After(newest) {
		newest = m.Time()
	}
	if o.newest == nil {
		o.newest = make(map[string]time.Time)
	}
	o.newest[strings.Clone(m.TopicName)] = newest // the topic shares its memory with the payload
}

// has reports whether the other broker has a newer retained message than m.
func (o *overtaken) has(m *shoal.Message) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.newest[m.TopicName].After(m.Time())
}
