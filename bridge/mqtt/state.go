package mqtt

import (
	"context"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// stateTimeout is how long the bridge waits until this broker has accepted its state.
const stateTimeout = 5 * time.Second

// tellRemotely publishes to Config.StateTopic that the bridge is connected. The will says when that
// has ended.
func (c *crossing) tellRemotely() {
	topic := c.b.cfg.StateTopic
	if topic == "" {
		return
	}
	m := &session.Message{TopicName: topic, Payload: []byte("1"), QoS: 1, Retain: true}
	c.remote.Publish(m, 1, true, func(_ session.Why, code packets.ReasonCode) {
		if code.IsError() {
			c.h.Logger().Warn("the other broker refuses the state of the bridge", "topic", topic,
				"reason", code)
		}
	})
}

// tellLocally publishes the state to Config.LocalStateTopic, even while the bridge stops.
func (c *crossing) tellLocally(state string) {
	topic := c.b.cfg.LocalStateTopic
	if topic == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), stateTimeout)
	defer cancel()
	m := shoal.Message{TopicName: topic, Payload: []byte(state), QoS: 1, Retain: true}
	if err := c.h.Publish(pace.WithoutWaiting(ctx), m); err != nil {
		c.h.Logger().Warn("the state of the bridge was not published", "topic", topic, "error", err)
	}
}
