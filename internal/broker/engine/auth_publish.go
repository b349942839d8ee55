package engine

import (
	"math/rand/v2"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/packets"
)

// authCache has the decisions of the Authorizer for the client's recent topics.
type authCache struct {
	epoch   uint32
	until   time.Time
	decided map[authKey]verdict
	bytes   int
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

func (k authKey) bytes() int { return 80 + len(k.topic) }

// The limit of an authCache holds about 2,500 topics, or 80 while memory is scarce.
const authCacheBytes, scarceAuthCacheBytes = 256 << 10, 8 << 10

// A full authCache takes one in so many new decisions.
const admittedOneIn = 8

// add makes room seldom, and by removing random decisions. A gateway that goes round more topics
// than the cache holds would otherwise replace each decision before it needs it again.
func (a *authCache) add(key authKey, v verdict, limit int) {
	isFull := a.bytes <= limit && a.bytes+key.bytes() > limit
	if isFull && rand.N(admittedOneIn) > 0 {
		return
	}
	a.bytes += key.bytes()
	if a.bytes > limit {
		for other := range a.decided {
			delete(a.decided, other)
			a.bytes -= other.bytes()
			if a.bytes <= limit {
				break
			}
		}
	}
	a.decided[key] = v
}

// mayPublish returns the answer of the Authorizer, from the cache if possible.
func (c *Conn) mayPublish(batch *Batch, p *packets.Publish) *refusal {
	a := &c.ensureExtras().authCache
	epoch := c.b.rightsEpoch()
	if a.decided == nil || a.epoch != epoch || batch.now.After(a.until) {
		*a = authCache{
			epoch: epoch, until: batch.now.Add(authCacheTime),
			decided: make(map[authKey]verdict),
		}
	}
	key := authKey{p.TopicName, p.QoS, p.Retain}
	v, known := a.decided[key]
	var err error
	if !known {
		key.topic = strings.Clone(key.topic)
		ctx := c.context()
		batch.enterHook()
		err = c.b.authorize(ctx, &AccessRequest{
			ClientID: c.clientID, Principal: c.principal, Action: ActionPublish,
			Topic: key.topic, QoS: p.QoS, Retain: p.Retain,
		})
		batch.leaveHook()
		if err != nil {
			v = verdict{errs.ReasonCodeOf(err, packets.NotAuthorized), errs.ReasonStringOf(err)}
		}
		limit := authCacheBytes
		if c.b.memory.InReserve() {
			limit = scarceAuthCacheBytes
		}
		if !errs.IsTemporary(err) { // otherwise the next message asks again
			a.add(key, v, limit)
		}
	}
	if !v.code.IsError() {
		return nil
	}
	return &refusal{code: v.code, reason: v.reason, cause: err, drop: metrics.DropNotAuthorized}
}
