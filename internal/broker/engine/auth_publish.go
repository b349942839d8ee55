package engine

import (
	"context"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/rights"
	"github.com/shoalmq/shoal/packets"
)

// renewTimeout is how long a PUBLISH waits for the Authorizer if there is an earlier decision. The
// connection reads nothing meanwhile, so it must be shorter than a client waits for a PINGRESP.
const renewTimeout = 5 * time.Second

// mayPublish returns the answer of the Authorizer, from the cache if possible. While the Authorizer
// cannot decide, its last answer stays in force, unless a change has been reported since.
func (c *Conn) mayPublish(batch *Batch, p *packets.Publish) *refusal {
	cache := &c.ensureExtras().authCache
	if epoch := c.b.access.Epoch().Now(); cache.Epoch != epoch {
		c.updateAuthCache(cache, epoch)
	}
	key := rights.Publish{Topic: p.TopicName, QoS: p.QoS, Retain: p.Retain}
	answer, validity := cache.Get(key, int64(batch.now.Sub(c.b.began)))
	var cause error
	if validity != rights.Valid {
		key.Topic = strings.Clone(key.Topic)
		err := c.askToPublish(batch, key, validity)
		now, isUndecided := int64(time.Since(c.b.began)), errs.IsTemporary(err)
		if !isUndecided || validity == rights.Unknown {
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
var undecided = health.Cause{Limit: health.Authorizer}

// updateAuthCache brings the cache into a new epoch.
func (c *Conn) updateAuthCache(cache *rights.PublishCache, epoch uint32) {
	switch {
	case c.b.access.Renew(cache.Epoch, c.principal) == epoch:
	case c.b.access.Epoch().IsOnlyRefreshedSince(cache.Epoch):
		cache.Expire()
	default:
		*cache = rights.PublishCache{}
	}
	cache.Epoch = epoch
}

func (c *Conn) askToPublish(batch *Batch, p rights.Publish, known rights.Validity) error {
	timeout := c.b.limits.Load().ConnectTimeout
	if known == rights.Expired {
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

func answerOf(err error) rights.Answer {
	if err == nil {
		return rights.Answer{}
	}
	return rights.Answer{
		Code: errs.ReasonCodeOf(err, packets.NotAuthorized), Reason: errs.ReasonStringOf(err),
	}
}
