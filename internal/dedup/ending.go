package dedup

// This file removes exchanges that are over, and deliveries that have proved wrong.

// End forgets an exchange if it had begun before a moment.
func (x *Registry) End(publisher string, key Key, before uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.ended.add(publisher, key, before)
	if ex := x.byPublisher[publisher][key]; ex != nil {
		x.forget(ex, before)
	}
}

// EndAll forgets all exchanges that a publisher had begun before a moment, when its session has
// ended. Wills are not forgotten, since they are published now.
func (x *Registry) EndAll(publisher string, before uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.ended.add(publisher, Key{}, before)
	for key, ex := range x.byPublisher[publisher] {
		if key.Will == 0 {
			x.forget(ex, before)
		}
	}
}

// forget removes what is known of an exchange from before a moment. The caller holds x.mu.
func (x *Registry) forget(ex *exchange, before uint64) {
	if ex.at < before {
		ex.at = 0
	}
	x.drop(ex, func(d *delivery) bool { return d.at < before })
	x.tidy(ex)
}

// tidy removes an exchange without deliveries. The caller holds x.mu.
func (x *Registry) tidy(ex *exchange) {
	if ex.at != 0 || ex.deliveries.len() > 0 {
		return
	}
	exchanges := x.byPublisher[ex.publisher]
	if delete(exchanges, ex.key); len(exchanges) == 0 {
		delete(x.byPublisher, ex.publisher)
	}
}

// Retract removes the agreed deliveries of the entries of a session whose numbers are greater than
// behind. An earlier home of the session received these entries after it had handed the session
// over, so the session does not have them. If this node, as the next home, has given the same
// message to the session, the delivery remains as a local one.
func (x *Registry) Retract(clientID string, behind uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	var next *delivery
	for d := x.bySession[clientID]; d != nil; d = next {
		next = d.next
		switch {
		case !d.agreed || d.Seq <= behind:
		case d.local:
			d.agreed, d.Seq = false, 0
		default:
			x.remove(d)
			x.tidy(d.ex)
		}
	}
}

// ForgetLocal forgets all local deliveries when the cluster has declared this node lost, since the
// nodes that now have its sessions may not know of them.
func (x *Registry) ForgetLocal() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, exchanges := range x.byPublisher {
		for _, ex := range exchanges {
			ex.at = 0
			for d := range ex.deliveries.all() {
				x.forgetLocal(d)
			}
			x.tidy(ex)
		}
	}
}

// ForgetLocalOf forgets the local deliveries to a session that leaves this node.
func (x *Registry) ForgetLocalOf(clientID string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	var next *delivery
	for d := x.bySession[clientID]; d != nil; d = next {
		next = d.next
		x.forgetLocal(d)
		x.tidy(d.ex)
	}
}

// forgetLocal leaves of a delivery only what all nodes know, so that Retract removes it here as on
// the other nodes. The caller holds x.mu.
func (x *Registry) forgetLocal(d *delivery) {
	if d.local = false; !d.agreed {
		x.remove(d)
	}
}
