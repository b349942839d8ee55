package engine

import (
	"context"
	"strings"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// authCache has the decisions of the Authorizer for the client's recent topics.
type authCache struct {
	epoch   uint32
	until   time.Time
	decided map[authKey]verdict
}

// verdict is the answer of the Authorizer: Success, or the reason code of a refusal.
type verdict struct {
	code   packets.ReasonCode
	reason string
}

type authKey struct {
	topic  string
	qos    packets.QoS
	retain bool
}

const (
	authCacheSize = 64
	authCacheTime = time.Minute
)

// mayPublish returns the answer of the Authorizer, from the cache if possible.
func (c *conn) mayPublish(sc *scratch, p *packets.Publish) packets.ReasonCode {
	a := &c.authCache
	if epoch := c.b.authzEpoch.Load(); a.decided == nil || a.epoch != epoch ||
		sc.now.After(a.until) || len(a.decided) >= authCacheSize {
		*a = authCache{
			epoch: epoch, until: sc.now.Add(authCacheTime),
			decided: make(map[authKey]verdict),
		}
	}
	key := authKey{p.TopicName, p.QoS, p.Retain}
	v, known := a.decided[key]
	if !known {
		sc.flush()
		err := c.b.authorize(c.context(), &AccessRequest{
			ClientID: c.clientID, Principal: c.principal, Action: ActionPublish,
			Topic: strings.Clone(p.TopicName), QoS: p.QoS, Retain: p.Retain,
		})
		if err != nil {
			v = verdict{ReasonCodeOf(err, packets.NotAuthorized), reasonStringOf(err)}
		}
		if v.code != packets.ServerUnavailable {
			// ServerUnavailable is not cached: the next message asks again
			key.topic = strings.Clone(key.topic)
			a.decided[key] = v
		}
	}
	sc.reason = v.reason
	return v.code
}

func (b *Broker) authorize(ctx context.Context, r *AccessRequest) error {
	if b.access.Authorize == nil {
		return nil
	}
	return b.access.Authorize(ctx, *r)
}
