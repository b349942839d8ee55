package engine

// routeAndReceive routes a QoS 2 message and records its packet identifier.
func (c *conn) routeAndReceive(sc *scratch, id uint16) (matched bool) {
	if store := c.b.journal.steps(); store.beginExchange(c.s) {
		defer store.endExchange()
	}
	matched = sc.b.route(sc)
	sc.endRun()
	c.received(sc, id)
	return matched
}

// received records the packet identifier of a QoS 2 message. This happens after the message was
// routed: if the connection ends before, a repetition of the message must not count as a
// duplicate. If the session is persistent, the identifier is stored before PUBREC is sent.
func (c *conn) received(sc *scratch, id uint16) {
	s := c.s
	s.mu.Lock()
	s.core.Receive(id)
	lasts := s.isLasting()
	s.mu.Unlock()
	if lasts {
		sc.b.journal.await(sc.r.acceptance(), sc.r.durability)
	}
}
