package engine

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/packets"
)

// renewTimeout is how long a PUBLISH waits for the Authorizer if there is an earlier decision. The
// connection reads nothing meanwhile, so it must be shorter than a client waits for a PINGRESP.
const renewTimeout = 5 * time.Second

// mayPublish returns the answer of the Authorizer, from the cache if possible. While the Authorizer
// cannot decide, its last answer stays in force, unless a change has been reported since, or an
// answer was ambiguous.
func (c *Conn) mayPublish(batch *Batch, p *packets.Publish) *refusal {
	cache := &c.ensureExtras().authCache
	if discards := c.who.Load().discards; cache.Discards != discards {
		*cache = access.PublishCache{Epoch: cache.Epoch, Discards: discards}
	}
	if epoch := c.b.access.Epoch().Now(); cache.Epoch != epoch {
		c.updateAuthCache(cache, epoch)
	}
	key := access.PublishKey{Topic: p.TopicName, QoS: p.QoS, Retain: p.Retain}
	answer, validity := cache.Get(key, int64(batch.now.Sub(c.b.began)))
	var cause error
	if validity != access.CacheValid {
		key.Topic = strings.Clone(key.Topic)
		err := c.askToPublish(batch, key, validity)
		if errors.Is(err, errs.ErrAmbiguous) {
			c.discardDecisions()
			validity = access.NotCached
		}
		now, isUndecided := int64(time.Since(c.b.began)), errs.IsTemporary(err)
		if !isUndecided || validity == access.NotCached {
			answer, cause = answerOf(err), err
		}
		if isUndecided {
			cache.Failed(now)
		} else {
			cache.Add(key, answer, now, c.b.memory.InReserve())
		}
	}
	if !answer.Code.IsError() {
		return nil
	}
	r := &refusal{
		code: answer.Code, reason: answer.Reason, cause: cause, drop: metrics.DropNotAuthorized,
	}
	if errs.IsTemporary(cause) {
		r.waitsFor = undecided
	}
	return r
}

// undecided is the cause for which a message is held until the Authorizer decides.
var undecided = limits.Cause{Limit: limits.CauseAuthorizer}

// updateAuthCache brings the cache into a new epoch.
func (c *Conn) updateAuthCache(cache *access.PublishCache, epoch uint32) {
	switch {
	case c.b.access.Renew(cache.Epoch, c.principal) == epoch:
	case c.b.access.Epoch().IsOnlyRefreshedSince(cache.Epoch):
		cache.Expire()
	default:
		*cache = access.PublishCache{Discards: cache.Discards}
	}
	cache.Epoch = epoch
}

func (c *Conn) askToPublish(batch *Batch, p access.PublishKey, known access.Validity) error {
	timeout := c.b.limits.Load().ConnectTimeout
	if known == access.CacheExpired {
		timeout = min(timeout, renewTimeout)
	}
	ctx, cancel := context.WithTimeout(c.context(), timeout)
	defer cancel()
	batch.enterHook()
	err := c.b.access.Authorize(ctx, &access.Request{
		ClientID: c.clientID, Principal: c.principal, Action: access.ActionPublish,
		Topic: p.Topic, QoS: p.QoS, Retain: p.Retain,
	})
	batch.leaveHook()
	return err
}

func answerOf(err error) access.PublishAnswer {
	if err == nil {
		return access.PublishAnswer{}
	}
	return access.PublishAnswer{
		Code: errs.ReasonCodeOf(err, packets.NotAuthorized), Reason: errs.ReasonStringOf(err),
	}
}
