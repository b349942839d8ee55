package engine

// ClientLimits is the internal form of shoal.ClientLimits, which has the documentation.
type ClientLimits struct {
	Rate                 RateLimit
	ReceiveMaximum       uint16
	InFlight             uint16
	QueuedMessages       int
	QueuedBytes          int
	Subscriptions        int
	KeepAliveMaximum     uint16
	MaximumPacketSize    uint32
	SessionExpiryMaximum uint32
}

// limitBy sets the limits of the client. It treats invalid values as zero.
func (c *conn) limitBy(l *ClientLimits) {
	c.limits, c.ownRate = c.b.limits.Load(), nil
	defer func() { c.takeRates(c.b.rateLimits.Load()) }()
	if l == nil {
		return
	}
	own := c.limits.Limits
	replace(&own.ReceiveMaximum, l.ReceiveMaximum)
	replace(&own.InFlight, l.InFlight)
	replace(&own.QueuedMessages, l.QueuedMessages)
	replace(&own.QueuedBytes, l.QueuedBytes)
	replace(&own.Subscriptions, l.Subscriptions)
	replace(&own.KeepAliveMaximum, l.KeepAliveMaximum)
	replace(&own.MaximumPacketSize, min(l.MaximumPacketSize, own.MaximumPacketSize))
	replace(&own.SessionExpiryMaximum, min(l.SessionExpiryMaximum, own.SessionExpiryMaximum))
	c.limits = inForce(own)
	if rate := l.Rate; !rate.isZero() {
		c.ownRate = &rate
	}
}

func replace[T int | uint16 | uint32](limit *T, own T) {
	if own > 0 {
		*limit = own
	}
}
