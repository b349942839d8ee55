package engine

import (
	"context"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/quota"
	"github.com/shoalmq/shoal/packets"
)

const (
	// memoryPatience is how long a publisher waits for free memory before its message is
	// refused.
	memoryPatience = 2 * time.Second
	memoryPause    = 20 * time.Millisecond

	reasonNoMemory = "the server has no memory for more; publish again later"
)

var (
	errNoMemory = &Error{
		ReasonCode: packets.ServerBusy,
		Reason:     "the server has no memory for more; connect again later",
	}
	errNoMemoryForMore   = &Error{ReasonCode: packets.QuotaExceeded, Reason: reasonNoMemory}
	errTooManyProperties = &Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "the packet has more User Properties than the server allows",
	}
	errTopicTooLong = &Error{
		ReasonCode: packets.TopicNameInvalid,
		Reason:     "the topic has more levels, or bytes, than the server allows",
	}
	errFilterTooLong = &Error{
		ReasonCode: packets.TopicFilterInvalid,
		Reason:     "the topic filter has more levels, or bytes, than the server allows",
	}
	errRetainedFull = &Error{ReasonCode: packets.QuotaExceeded, Reason: reasonRetainedFull}
)

// topicTooLong reports whether a TopicName or TopicFilter exceeds the Limits.
func (b *Broker) topicTooLong(topic string) bool {
	l := b.limits.Load()
	if len(topic) <= l.TopicLength && (len(topic) < l.TopicLevels ||
		strings.Count(topic, "/") < l.TopicLevels) {
		return false
	}
	b.metrics.tooLong.Add(1)
	return true
}

func (b *Broker) tooManyProperties(p *packets.Properties) bool {
	if len(p.UserProperties) <= b.limits.Load().UserProperties {
		return false
	}
	b.metrics.tooManyProperties.Add(1)
	return true
}

// withinLimits applies the limits of the broker to a PUBLISH, and returns the reason code if one
// is exceeded.
func (c *conn) withinLimits(sc *scratch, p *packets.Publish) packets.ReasonCode {
	e, why := c.b.exceedsLimits(p, c.clientID, func() context.Context {
		sc.flush()
		return c.context()
	})
	if e == nil {
		return packets.Success
	}
	sc.reason = e.Reason
	return c.dropPublish(p, why, e.ReasonCode)
}

// exceedsLimits returns the error and the reason for a message that exceeds a limit, and otherwise
// nil. If it has to wait for memory, it calls beforeWait, which returns the context of the wait.
func (b *Broker) exceedsLimits(p *packets.Publish, publisher string,
	beforeWait func() context.Context,
) (*Error, DropReason) {
	switch {
	case b.topicTooLong(p.TopicName):
		return errTopicTooLong, DropOverLimit
	case b.tooManyProperties(&p.Properties):
		return errTooManyProperties, DropOverLimit
	case b.memory.Over() && !b.awaitMemory(beforeWait(), 0):
		return errNoMemoryForMore, DropMemory
	case !b.mayRetain(p, publisher):
		return errRetainedFull, DropBrokerFull
	}
	return nil, ""
}

// awaitMemory waits up to memoryPatience until n more bytes may be used, and reports whether they
// may.
func (b *Broker) awaitMemory(ctx context.Context, n int) bool {
	ctx, cancel := context.WithTimeout(ctx, memoryPatience)
	defer cancel()
	tick := time.NewTicker(memoryPause)
	defer tick.Stop()
	for !b.memory.Fits(n) {
		select {
		case <-tick.C:
		case <-ctx.Done():
			b.metrics.noMemory.Add(1)
			return false
		}
	}
	return true
}

// mayReadOn returns false if there is no memory for the rest of a packet that has not arrived
// completely. The connection must then end, because the packet cannot be refused.
func (c *conn) mayReadOn() (ended, bool) {
	n := c.rd.Growth()
	if n == 0 || c.b.memory.Fits(n) || c.b.awaitMemory(c.context(), n) || c.order.Load() != nil {
		return ended{}, true
	}
	return ended{
		code: packets.QuotaExceeded, err: errNoMemoryForMore, notify: true, reason: reasonNoMemory,
	}, false
}

// mayPublish applies the same limits to a message that the program publishes.
func (b *Broker) mayPublish(ctx context.Context, m *Message, publisher string) error {
	p := publishOf(m)
	e, why := b.exceedsLimits(&p, publisher, func() context.Context { return ctx })
	if e == nil {
		return nil
	}
	b.Drop(DroppedEvent{ClientID: publisher, TopicName: m.TopicName, QoS: m.QoS, Reason: why})
	return e
}

// mayTakeOn returns an error if a subscription exceeds the Limits, or if there is no free memory.
func (c *conn) mayTakeOn(p *packets.Subscription, user []packets.UserProperty) error {
	switch {
	case c.b.topicTooLong(p.TopicFilter):
		return errFilterTooLong
	case c.b.tooManyProperties(&packets.Properties{UserProperties: user}):
		return errTooManyProperties
	case c.b.memory.Over():
		c.b.metrics.noMemory.Add(1)
		return errNoMemoryForMore
	}
	return nil
}

// mayMakeSession reports whether there is room for a new session. A client that has a session on
// another node is always admitted.
func (b *Broker) mayMakeSession(id string, m fsm.Creator) bool {
	if b.cluster != nil && b.cluster.state.HasSession(id) {
		return true
	}
	a := b.totals.Open(m.Tenant)
	defer b.totals.Close(a)
	if a.Room(quota.Sessions, 1) {
		return true
	}
	a.Refuse(quota.Sessions)
	return false
}

// refusedByLimits returns the value of Metrics.Refused.
func (b *Broker) refusedByLimits() map[string]uint64 {
	m := map[string]uint64{
		"memory": b.metrics.noMemory.Load(), "topic": b.metrics.tooLong.Load(),
		"user_properties": b.metrics.tooManyProperties.Load(),
	}
	for k := range quota.Kind(quota.Kinds) {
		m[k.String()] = b.totals.Whole.Refused(k)
	}
	return m
}
