package shoal

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Request publishes a message and waits for the first response, using the Request / Response
// pattern of MQTT 5.0 (section 4.10). The responder may be on any node. It publishes its response
// to the Response Topic of the request, with the same Correlation Data. For devices with MQTT 3,
// see [Broker.RequestMatching].
//
// Request generates both of them if m does not have them, which lets all requests share one
// subscription. The generated topic is one level below "response/", where responders must be
// allowed to publish. A device with a mount point responds below that, as in "acme/response/…".
//
// Use a ctx with a deadline: there is no other error if nobody responds. The deadline, rounded up to
// a second, is also the Message Expiry Interval, unless m has one. So a device that is away does
// not get the request after that. But MQTT repeats a message of QoS 1 or 2 that was sent already,
// also to a connection that was dead [MQTT-4.4.0-1]; QoS 0 excludes that.
func (b *Broker) Request(ctx context.Context, m Message) (response Message, err error) {
	p := &m.Properties
	topic, generated, shared := p.ResponseTopic.Value, !p.ResponseTopic.Set, p.CorrelationData == nil
	switch {
	case generated && shared:
		topic = b.responseTopic
	case generated: // the Correlation Data may be the same in several requests
		topic = newResponseTopic()
	}
	p.ResponseTopic = packets.Some(topic)
	if p.CorrelationData == nil {
		p.CorrelationData = []byte(rand.Text())
	}
	filters := []string{topic}
	if generated {
		// Any first levels of the request's topic may be a mount point.
		for depth := range min(strings.Count(m.TopicName, "/"), maxMountLevels) {
			filters = append(filters, strings.Repeat("+/", depth+1)+topic)
		}
	}
	request, correlation := m.TopicName, bytes.Clone(p.CorrelationData)
	matches := func(r *engine.Message) bool {
		return bytes.Equal(r.Properties.CorrelationData, correlation) &&
			strings.HasPrefix(request, strings.TrimSuffix(r.TopicName, topic))
	}
	response, err = b.request(ctx, m, filters, shared || !generated, matches)
	if !generated && errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w; a device with a mount point gets only a Response Topic below it", err)
	}
	return response, err
}

// maxMountLevels is the most levels of a mount point below which Request finds a response.
const maxMountLevels = 8

func newResponseTopic() string { return session.ResponsePrefix + rand.Text() }

// RequestMatching is [Broker.Request] for a device that puts an ID into the topic or the payload of
// its reply, as those with MQTT 3 do. It publishes m, and returns the first message that matches the
// filter and for which isReply returns true. Each message goes to the oldest request that takes it.
//
// Use the same filter for all requests, such as "devices/+/reply". They then share a subscription,
// which stays for a minute after the last one. A new filter costs a round through the cluster.
//
// isReply is called on another goroutine, for each such message while the request waits. It must
// not block, and should compare the topic before it parses the payload.
func (b *Broker) RequestMatching(ctx context.Context, m Message, filter string,
	isReply func(Message) bool,
) (reply Message, err error) {
	if isReply == nil || strings.HasPrefix(filter, "$share/") {
		return Message{}, fmt.Errorf("%w: RequestMatching needs a function, and a filter that is "+
			"not shared", ErrInvalidArgument)
	}
	matches := func(r *engine.Message) bool { return isReply(publicMessage(r)) }
	return b.request(ctx, m, []string{filter}, true, matches)
}

// request publishes m and waits for its reply; see inproc.Replies.Await.
func (b *Broker) request(ctx context.Context, m Message, filters []string, again bool,
	matches func(*engine.Message) bool,
) (Message, error) {
	if err := b.engine.AwaitRunning(ctx); err != nil {
		return Message{}, err
	}
	if err := b.refuseOnWitness(); err != nil {
		return Message{}, err
	}
	sent := false
	reply, err := b.replies.Await(ctx, b.engine, filters, again, matches, func() error {
		if deadline, ok := ctx.Deadline(); ok && !m.Properties.MessageExpiryInterval.Set {
			seconds := min(max(1, math.Ceil(time.Until(deadline).Seconds())), math.MaxUint32)
			m.Properties.MessageExpiryInterval = packets.Some(uint32(seconds))
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		err := b.Publish(ctx, m)
		sent = err == nil
		return err
	})
	if err != nil && sent {
		return Message{}, fmt.Errorf("shoal: no response to the request on %q: %w", m.TopicName, err)
	}
	return publicMessage(&reply), publicError(err)
}
