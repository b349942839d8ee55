package history

import "strconv"

// checkRepetitions checks how often a message is delivered: ExactlyOnce, Repeated and AtMostOnce,
// and WillTwice for wills.
func (c *checker) checkRepetitions() {
	for _, s := range c.sessions {
		for _, list := range s.live() {
			m := list[0].m
			c.checkMessage(s, list, m.exchanges()*s.copies(m.topic))
		}
		for _, list := range s.byMessage(true) {
			most := s.retainedCopies(list[0].m)
			c.checkMessage(s, list, most+c.retainedAgain(list, most))
		}
	}
}

// retainedCopies returns how often the session may get a message with RETAIN: once for each
// matching filter of a SUBSCRIBE, and with Retain As Published also when it is published.
func (s *session) retainedCopies(m *message) (n int) {
	for _, sub := range s.matching(m.topic) {
		n++
		if sub.RetainAsPublished {
			n += m.exchanges()
		}
	}
	return max(1, n)
}

// retainedAgain returns how many more copies than most a session may get of a retained message: one
// for each that has come on a later connection, after a fault.
func (c *checker) retainedAgain(list []*delivery, most int) (n int) {
	for i, d := range list[1:] {
		if d.conn != list[i].conn && !c.calm(list[0].conn.connect, d.event) {
			n++
		}
	}
	if n > 0 && len(list) > most {
		c.accept(gapRetainedAgain)
	}
	return n
}

// live returns the deliveries of each message that are not retained messages.
func (s *session) live() [][]*delivery { return s.byMessage(false) }

// byMessage returns the deliveries of each message with or without RETAIN, in the order of the
// first delivery.
func (s *session) byMessage(retain bool) (lists [][]*delivery) {
	at := make(map[*message]int)
	for _, d := range s.deliveries {
		if d.retain != retain {
			continue
		}
		i, ok := at[d.m]
		if !ok {
			i = len(lists)
			at[d.m] = i
			lists = append(lists, nil)
		}
		lists[i] = append(lists[i], d)
	}
	return lists
}

// checkMessage checks the deliveries of one message to one session. most is how many it may get.
func (c *checker) checkMessage(s *session, list []*delivery, most int) {
	m := list[0].m
	var byQoS [3][]*delivery
	for _, d := range list {
		if d.event < s.uncertain && d.qos < len(byQoS) {
			byQoS[d.qos] = append(byQoS[d.qos], d)
		}
	}
	rule := func(r Rule) Rule {
		if m.will != nil {
			return WillTwice
		}
		return r
	}
	if m.interrupted > 0 && countFresh(list) > s.copies(m.topic) && countFresh(list) <= most {
		c.accept(gapWillAfterTotalLoss)
	}
	if d := byQoS[2]; len(d) > most {
		c.found(rule(ExactlyOnce), s.client, m, eventsOf(d),
			"QoS 2 message %q came %d times and was published %s", m.name, len(d), times(most))
	}
	if d := byQoS[0]; len(d) > most {
		c.found(rule(AtMostOnce), s.client, m, eventsOf(d),
			"QoS 0 message %q came %d times and was published %s", m.name, len(d), times(most))
	}
	c.checkAtLeastOnce(s, m, byQoS[1], most, rule(Repeated))
	perConn := make(map[*conn]int)
	for _, d := range byQoS[2] {
		seen := make(map[*conn]int)
		seen[d.conn]++
		for _, e := range d.repeats {
			seen[c.byConn[c.h[e].Conn]]++
		}
		for k, n := range seen {
			perConn[k] = max(perConn[k], n)
			if n > most && perConn[k] == n {
				c.found(rule(Repeated), s.client, m, append(d.repeats, d.event),
					"QoS 2 message %q came %d times on connection %d", m.name, n, k.number)
			}
		}
	}
}

func (c *checker) checkAtLeastOnce(s *session, m *message, list []*delivery, most int, r Rule) {
	perConn := make(map[*conn][]*delivery)
	var fresh []*delivery // without DUP
	for _, d := range list {
		perConn[d.conn] = append(perConn[d.conn], d)
		if !d.dup {
			fresh = append(fresh, d)
		}
	}
	most += c.backlogCopies(s, list, most, max(len(fresh), longest(perConn)))
	for _, k := range s.conns {
		if d := perConn[k]; len(d) > most {
			c.found(r, s.client, m, eventsOf(d),
				"QoS 1 message %q came %d times on connection %d and was published %s", m.name,
				len(d), k.number, times(most))
			return
		}
	}
	if len(fresh) > most && len(fresh) <= most+c.unmarkedRepetitions(m) {
		c.accept(gapCopyWithoutDup)
	} else if len(fresh) > most {
		c.found(r, s.client, m, eventsOf(fresh),
			"QoS 1 message %q came %d times without DUP and was published %s", m.name, len(fresh),
			times(most))
	}
}

// unmarkedRepetitions returns how often a QoS 2 message was repeated without DUP after a fault.
func (m *model) unmarkedRepetitions(msg *message) (n int) {
	for _, t := range msg.sends {
		if t.continues && !t.dup && !m.calm(msg.sentAt(), t.event) {
			n++
		}
	}
	return n
}

// backlogCopies returns how many more copies than most a session may have got of a QoS 1 message.
// If a node fails while a group passes on a backlog, each publication in it may come twice. Each
// further kill can add a copy.
func (c *checker) backlogCopies(s *session, list []*delivery, most, got int) int {
	if got <= most {
		return 0
	}
	m := list[0].m
	last := list[len(list)-1].event
	copies := most * max(1, c.killsBetween(m.sentAt(), last))
	if got > most+copies || c.calm(m.sentAt(), last) || !c.passedOn(s, m, last) {
		return 0
	}
	c.accept(gapGroupBacklogCopy)
	return copies
}

// killsBetween returns how often a node was killed between two events.
func (m *model) killsBetween(from, to int) (n int) {
	for _, f := range m.faults {
		if from <= f && f <= to && m.h[f].Fault == FaultKill {
			n++
		}
	}
	return n
}

// countFresh returns the number of deliveries without DUP.
func countFresh(list []*delivery) (n int) {
	for _, d := range list {
		if !d.dup {
			n++
		}
	}
	return n
}

func longest(lists map[*conn][]*delivery) (n int) {
	for _, list := range lists {
		n = max(n, len(list))
	}
	return n
}

func eventsOf(list []*delivery) []int {
	events := make([]int, len(list))
	for i, d := range list {
		events[i] = d.event
	}
	return events
}

func times(n int) string {
	if n == 1 {
		return "once"
	}
	return "at most " + strconv.Itoa(n) + " times"
}
