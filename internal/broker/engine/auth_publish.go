package engine

import (
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/rights"
	"github.com/shoalmq/shoal/packets"
)

// mayPublish returns the answer of the Authorizer, from the cache if possible.
func (c *Conn) mayPublish(batch *Batch, p *packets.Publish) *refusal {
	a := &c.ensureExtras().authCache
	epoch := c.b.access.Epoch().Now()
	if a.Epoch != epoch {
		a.Epoch = c.b.access.Renew(a.Epoch, c.principal)
	}
	a.Expire(epoch, batch.now, authCacheTime)
	key := rights.Publish{Topic: p.TopicName, QoS: p.QoS, Retain: p.Retain}
	v, known := a.Get(key)
	var err error
	if !known {
		key.Topic = strings.Clone(key.Topic)
		ctx := c.context()
		batch.enterHook()
		err = c.b.access.Authorize(ctx, &access.Request{
			ClientID: c.clientID, Principal: c.principal, Action: access.ActionPublish,
			Topic: key.Topic, QoS: p.QoS, Retain: p.Retain,
		})
		batch.leaveHook()
		if err != nil {
			v.Code = errs.ReasonCodeOf(err, packets.NotAuthorized)
			v.Reason = errs.ReasonStringOf(err)
		}
		if !errs.IsTemporary(err) { // otherwise the next message asks again
			a.Add(key, v, c.b.memory.InReserve())
		}
	}
	if !v.Code.IsError() {
		return nil
	}
	return &refusal{code: v.Code, reason: v.Reason, cause: err, drop: metrics.DropNotAuthorized}
}
