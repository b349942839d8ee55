package limits

import (
	"context"
	"math"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// The errors for a topic that IsTooLong.
var (
	ErrTopicTooLong = &errs.Error{
		ReasonCode: packets.TopicNameInvalid,
		Reason:     "the topic has more levels, or bytes, than the server allows",
	}
	ErrFilterTooLong = &errs.Error{
		ReasonCode: packets.TopicFilterInvalid,
		Reason:     "the topic filter has more levels, or bytes, than the server allows",
	}
)

func sizeOf(p *packets.Publish) int { return core.SizeOf(p.TopicName, p.Payload, &p.Properties) }

// CheckConnect checks a CONNECT for what the decoder cannot know.
func (s *Set) CheckConnect(p *packets.Connect) error {
	invalid := func(code packets.ReasonCode, field, problem, clause string) error {
		return &packets.Error{
			Code: code, Packet: packets.TypeConnect, Field: field,
			Problem: problem, Clause: clause,
		}
	}
	if p.ProtocolVersion < s.cfg.Capabilities.MinimumVersion {
		return invalid(packets.UnsupportedProtocolVersion, "Protocol Version",
			"is older than this server's MinimumVersion", "MQTT-3.1.2-2")
	}
	if p.ClientID == "" && !p.CleanStart && p.ProtocolVersion < packets.V5 {
		return invalid(packets.ClientIdentifierNotValid, "Client Identifier",
			"must not be empty without Clean Session", "MQTT-3.1.3-8")
	}
	if p.ClientID == "" && p.ProtocolVersion == packets.V31 {
		return invalid(packets.ClientIdentifierNotValid, "Client Identifier",
			"must not be empty in MQTT 3.1", "")
	}
	if s.hasTooManyProperties(&p.Properties) || (p.Will != nil &&
		s.hasTooManyProperties(&p.Will.Properties)) {
		return errs.ErrTooManyProperties
	}
	if p.Will != nil && s.IsTooLong(p.Will.TopicName) {
		return ErrTopicTooLong
	}
	if w := p.Will; w != nil {
		if err := topics.ValidateName(w.TopicName); err != nil {
			return invalid(packets.TopicNameInvalid, "Will Topic", err.Error(), "MQTT-3.1.3-11")
		}
		if w.QoS > s.cfg.Capabilities.HighestQoS() {
			return invalid(packets.QoSNotSupported, "Will QoS",
				"is higher than this server's Maximum QoS", "MQTT-3.2.2-12")
		}
		if w.Retain && s.cfg.Capabilities.NoRetain {
			return invalid(packets.RetainNotSupported, "Will Retain",
				"this server retains no messages", "MQTT-3.2.2-13")
		}
	}
	return nil
}

// IsTooLong reports whether a TopicName or TopicFilter exceeds the Limits.
func (s *Set) IsTooLong(topic string) bool {
	l := s.Load()
	if len(topic) <= l.TopicLength && (len(topic) < l.TopicLevels ||
		strings.Count(topic, "/") < l.TopicLevels) {
		return false
	}
	if naming.IsReserved(topic) { // only the broker uses it, for example for dead letters
		return false
	}
	s.cfg.Counters.TooLong.Add(1)
	return true
}

// hasTooManyProperties reports whether a packet has more User Properties than the Limits allow.
func (s *Set) hasTooManyProperties(p *packets.Properties) bool {
	if len(p.UserProperties) <= s.Load().UserProperties {
		return false
	}
	s.cfg.Counters.TooManyProperties.Add(1)
	return true
}

// CheckPublish returns the error and the reason for a message that exceeds a limit, and otherwise
// nil. If it has to wait for memory, it calls beforeWait, which returns the context of the wait.
func (s *Set) CheckPublish(p *packets.Publish, publisher string,
	beforeWait func() context.Context,
) (*errs.Error, metrics.DropReason) {
	switch {
	case s.IsTooLong(p.TopicName):
		return ErrTopicTooLong, metrics.DropOverLimit
	case s.hasTooManyProperties(&p.Properties):
		return errs.ErrTooManyProperties, metrics.DropOverLimit
	case s.cfg.Memory.Over() && !s.AwaitMemory(beforeWait(), 0):
		return ErrNoMemoryForMore, metrics.DropMemory
	case s.LacksMemoryFor(p, 0, publisher):
		s.cfg.Counters.NoMemory.Add(1)
		return ErrNoMemoryForMore, metrics.DropMemory
	case p.Retain && !s.MayRetain(p, publisher):
		return s.whyNotRetained(p.TopicName), metrics.DropBrokerFull
	}
	return nil, ""
}

// HadNoExpiry is the result of LimitExpiry for a message without a Message Expiry Interval.
const HadNoExpiry = math.MaxUint32

// LimitExpiry applies Limits.MessageExpiryMaximum to a new message, and returns by how many seconds
// that has shortened its interval. The broker's own messages, such as dead letters, have their own
// lifetimes.
func (s *Set) LimitExpiry(p *packets.Publish) (shortened uint32) {
	most := s.Load().MessageExpiryMaximum
	if most == 0 || naming.IsServerTopic(p.TopicName) {
		return 0
	}
	own, hasOwn := p.Properties.MessageExpiryInterval.Get()
	if hasOwn && own <= most {
		return 0
	}
	p.Properties.MessageExpiryInterval = packets.Some(most)
	if !hasOwn {
		return HadNoExpiry
	}
	return own - most
}

// Preview returns the size of a PUBLISH with a payload of n bytes and the most that is
// allowed, and an error if the broker does not accept its topic, QoS or RETAIN flag.
func (s *Set) Preview(p *packets.Publish, n int) (size, most int, err error) {
	l := s.Load()
	switch {
	case p.QoS > s.cfg.Capabilities.HighestQoS():
		err = &errs.Error{ReasonCode: packets.QoSNotSupported}
	case p.Retain && s.cfg.Capabilities.NoRetain:
		err = &errs.Error{ReasonCode: packets.RetainNotSupported}
	case len(p.TopicName) > l.TopicLength || strings.Count(p.TopicName, "/") >= l.TopicLevels:
		err = ErrTopicTooLong
	}
	return PublishSize(p, packets.V311, n), int(l.MaximumPacketSize), err
}

// CheckSubscription returns an error if a subscription exceeds the Limits, or if there is no
// free memory.
func (s *Set) CheckSubscription(p *packets.Subscription, user []packets.UserProperty) error {
	switch {
	case s.IsTooLong(p.TopicFilter):
		return ErrFilterTooLong
	case s.hasTooManyProperties(&packets.Properties{UserProperties: user}):
		return errs.ErrTooManyProperties
	case s.cfg.Memory.Over():
		s.cfg.Counters.NoMemory.Add(1)
		return ErrNoMemoryForMore
	}
	return nil
}

// PublishSize returns the size that p would have with a payload of n bytes.
func PublishSize(p *packets.Publish, v packets.Version, n int) int {
	lengthBytes := func(remaining int) (count int) {
		for count = 1; remaining >= 1<<(7*count) && count < 4; {
			count++
		}
		return count
	}
	empty := p.Size(max(v, packets.V311))
	remaining := empty - 2
	for 1+lengthBytes(remaining)+remaining > empty {
		remaining--
	}
	return 1 + lengthBytes(remaining+n) + remaining + n
}
