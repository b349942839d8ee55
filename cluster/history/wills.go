package history

import (
	"math"
	"slices"
	"time"
)

// willGrace is how long before the drain a will must have been due, beyond its delay: the
// broker may learn late that a connection is gone.
const willGrace = 30 * time.Second

// checkWills holds that wills are published when they are due: WillLost, and not otherwise:
// WillVoid.
func (c *checker) checkWills() {
	for _, m := range c.order {
		k := m.will
		if k == nil || k.connack == none {
			continue // without a CONNACK, the client cannot know whether its CONNECT was accepted
		}
		if why, from := c.whyCancelled(m); why != "" {
			c.checkVoid(m, why, from)
		} else if k.session != nil {
			c.checkEarly(m)
			c.checkDue(m)
		}
	}
}

// checkEarly checks that a will comes only after the end of its connection, and after its delay
// unless the session may have ended [MQTT-3.1.2-8].
func (c *checker) checkEarly(m *message) {
	k := m.will
	earliest := k.aliveUntil + time.Duration(min(k.will.Delay, k.expiry))*time.Second
	for _, s := range c.sessions {
		for _, d := range s.deliveries {
			if d.m != m {
				continue
			}
			early := c.h[d.event].At < earliest
			if d.event < k.served || early && !c.mayEndDelay(k, d.event) {
				c.found(WillEarly, s.client, m, []int{k.connect, k.served, k.closed, d.event},
					"the will %q of %s to %q came before it was due", m.name, k.client, m.topic)
				return
			}
			if early && d.event < k.session.uncertain && c.storeMayMiss(k.connect, k.connack) {
				c.accept(gapWillAfterTotalLoss)
			}
		}
	}
}

// mayEndDelay reports whether the delay of a will may have ended early by an event. The session may
// have ended, a shared store may not have known of the connection, or all nodes have stopped and
// have measured that time with wrong clocks.
func (m *model) mayEndDelay(k *conn, event int) bool {
	if event >= k.session.uncertain || m.storeMayMiss(k.connect, k.connack) {
		return true
	}
	clock := slices.IndexFunc(m.h, func(e Event) bool { return e.Fault == FaultClock })
	return clock != none && slices.ContainsFunc(m.kills, func(kill int) bool {
		outlives := func(o *conn) bool { return o.connect < kill && o.served > kill }
		return kill > max(clock, k.connect) && kill < event &&
			!slices.ContainsFunc(m.conns, outlives)
	})
}

// checkDue holds that a will comes that is surely due.
func (c *checker) checkDue(m *message) {
	k := m.will
	if m.qos == 0 || !c.mustCome(k) {
		return
	}
	due := c.h[k.closed].At + k.willTime()
	for _, s := range c.sessions {
		if s.drained == none || s.drained >= s.uncertain || (c.h[s.due].At < due && !s.got(m)) {
			continue
		}
		sub := s.holds(m, k.aliveAt(), s.drained)
		if sub == nil {
			continue
		}
		if !s.got(m) && c.opts.SingleBroker && c.endsWhileStoreFails(k) {
			c.accept(gapWillWhileStoreFails)
			continue
		}
		// A CONNECT waits only for a limited time until the shared store has its will.
		if !s.got(m) && c.losesAllBetween(k.connect, k.connack) {
			c.accept(gapWillAfterTotalLoss)
			continue
		}
		c.Summary.WillsDue++
		if !s.got(m) {
			c.found(WillLost, s.client, m, []int{
				sub.acked, k.connect, k.connack, k.closed,
				s.drained,
			},
				"the will %q of %s to %q was due and never came, though the session had subscribed to %q before", m.name, k.client, m.topic, sub.TopicFilter)
		}
	}
}

// losesAllBetween reports whether the nodes have lost all their data between two events.
func (m *model) losesAllBetween(from, to int) bool {
	return slices.ContainsFunc(m.faults, func(f int) bool {
		return m.h[f].Fault == FaultLoseAll && from < f && f < to
	})
}

// storeFaults are the faults during which a single broker cannot write to its store.
var storeFaults = []string{"full-disk", "slow-disk", "disk-error", "no-descriptors"}

// endsWhileStoreFails reports whether a connection had started when the store failed or started
// while it did, and whether the broker has ended before the next calm.
func (m *model) endsWhileStoreFails(k *conn) bool {
	for _, fault := range m.faults {
		if !slices.Contains(storeFaults, m.h[fault].Fault) {
			continue
		}
		calm := len(m.h)
		if i, _ := slices.BinarySearch(m.calms, fault); i < len(m.calms) {
			calm = m.calms[i]
		}
		during := func(event int) bool { return event > max(fault, k.connect) && event < calm }
		ends := func(other int) bool {
			return during(other) && (m.h[other].Fault == FaultKill || m.h[other].Fault == FaultStop)
		}
		// The will was not due long before the fault.
		recent := k.closed > fault || m.h[fault].At < m.h[k.closed].At+k.willTime()
		if !recent || k.closed >= calm {
			continue
		}
		if slices.ContainsFunc(m.faults, ends) {
			return true
		}
	}
	return false
}

// AwaitsWills reports whether a will that must come has not reached a session that must get it. If
// none is awaited, a test need not wait for the time after which WillLost applies.
func AwaitsWills(h History) bool {
	all := newModel(h, Options{})
	for _, m := range all.order {
		k := m.will
		if k == nil || k.session == nil || m.qos == 0 || !all.mustCome(k) {
			continue
		}
		for _, s := range all.sessions {
			if s.uncertain == never && s.holds(m, k.aliveAt(), len(h)) != nil && !s.got(m) {
				return true
			}
		}
	}
	return false
}

func (s *session) got(m *message) bool {
	return slices.ContainsFunc(s.deliveries, func(d *delivery) bool { return d.m == m })
}

// willTime is how long the will may take after the end of the connection, without faults.
func (k *conn) willTime() time.Duration {
	return willGrace + time.Duration(k.will.Delay)*time.Second
}

// mustCome reports whether the will of a connection must be published sooner or later.
func (m *model) mustCome(k *conn) bool {
	if k.closed == none || (k.disconnect != none && k.disconnectCode == 0) {
		return false
	}
	return k.will.Delay == 0 || !m.mayHaveReturned(k)
}

// mayHaveReturned reports whether the client may have resumed its session within the delay of a
// will [MQTT-3.1.3-9]. A CONNECT counts whatever its answer was, since it may have failed after it
// had cancelled the will.
func (m *model) mayHaveReturned(k *conn) bool {
	over := m.afterCalm(k.closed, k.willTime())
	return slices.ContainsFunc(m.clients[k.client].conns, func(other *conn) bool {
		if other.connect < k.connect { // a CONNECT that the client gave up may still arrive
			return !other.clean && other.connack == none && other.by != ByPeer
		}
		return other != k && !other.clean && m.h[other.connect].At < over
	})
}

// afterCalm returns the first time at which the cluster has been calm for d in one piece since an
// event. During faults, nobody can say when the nodes learn of the end of a connection.
func (m *model) afterCalm(from int, d time.Duration) time.Duration {
	for _, i := range append([]int{from}, m.calms...) {
		if i < from || !m.calm(i, i) && m.h[i].Kind != Calm {
			continue
		}
		end := m.h[i].At + d
		f, _ := slices.BinarySearch(m.faults, i)
		if f == len(m.faults) || m.h[m.faults[f]].At > end {
			return end
		}
	}
	return math.MaxInt64
}

// aliveAt is the sending of the last packet on the connection that was answered: the will was
// not published before.
func (k *conn) aliveAt() int { return max(k.connect, k.served) }

// whyCancelled says why a will must not be published, and the events that show it; "" if it may be.
func (c *checker) whyCancelled(m *message) (why string, events []int) {
	k := m.will
	if k.session == nil { // [MQTT-3.1.2-7]
		if c.storeMayMiss(k.connect, k.connack) {
			c.acceptWill(m, gapWillOfRefusedConnect)
			return "", nil
		}
		return "its CONNECT was refused", []int{k.connack}
	}
	if k.disconnect != none && k.disconnectCode == 0 && k.closed != none && k.by == ByPeer &&
		k.disconnected == none {
		if !c.mayMissDisconnect(m) {
			return "the client had said DISCONNECT", []int{k.disconnect, k.closed}
		}
		c.acceptWill(m, gapWillAfterDisconnect)
	}
	if k.closed == none || k.will.Delay == 0 {
		return "", nil
	}
	delay := min(k.will.Delay, k.expiry) // the end of the session publishes the will, too
	for _, next := range c.clients[k.client].conns {
		if next.connect < k.closed {
			if next.connect > k.connect {
				return "", nil // who came first is another matter
			}
			continue
		}
		if next.clean || next.session == nil {
			return "", nil
		}
		if next.present && c.h[next.connack].At-k.aliveUntil < time.Duration(delay)*time.Second {
			return "the client had returned within the delay",
				[]int{k.closed, next.connect, next.connack}
		}
		return "", nil
	}
	return "", nil
}

// acceptWill counts a gap if a will has come that must not come without it.
func (c *checker) acceptWill(m *message, g gap) {
	if c.cameBefore(m, never) {
		c.accept(g)
	}
}

func (c *checker) checkVoid(m *message, why string, events []int) {
	for _, s := range c.sessions {
		for _, d := range s.deliveries {
			if d.m == m {
				c.found(WillVoid, s.client, m, append(slices.Clone(events), m.will.connect,
					d.event), "the will %q of %s to %q came, and %s", m.name, m.will.client,
					m.topic, why)
				return
			}
		}
	}
}
