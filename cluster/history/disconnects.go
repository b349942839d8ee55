package history

import (
	"slices"
	"sort"
	"time"
)

const (
	// tellTime is how long a node tries to tell the others of a DISCONNECT before it closes the
	// connection. If it closes the connection earlier, they know, or have declared the node lost.
	tellTime = time.Second
	// storeTime is how long a shared store may still have a will that the nodes know to be
	// cancelled. The node that must remove it may be cut off, and must then be replaced first.
	storeTime = 15 * time.Second
	// lostTime is how long a node is cut off at least before the others declare it lost.
	lostTime = time.Second
	// together is how far apart clients notice that a node has closed all its connections.
	together = 250 * time.Millisecond
)

// mayMissDisconnect reports whether the cluster may not know of the DISCONNECT that made a will
// cancelled, although the connection was closed after it: the client's node was lost, had not read
// the DISCONNECT, or could not tell the others.
func (m *model) mayMissDisconnect(will *message) bool {
	k := will.will
	closed := m.h[k.closed].At
	if m.storeMayMiss(k.disconnect, k.closed) {
		return true
	}
	if m.calm(k.disconnect, k.closed) {
		return false
	}
	return closed-m.h[k.disconnect].At >= tellTime || m.nodeFailed(k) || m.closedWithOthers(k) ||
		m.cameBefore(will, k.closed) || m.wasCutOff(k) // the others had declared the node lost
}

// storeMayMiss reports whether all nodes lost their data before a shared store certainly knew of a
// change that the nodes made between two events.
func (m *model) storeMayMiss(from, to int) bool {
	return slices.ContainsFunc(m.faults, func(f int) bool {
		return m.h[f].Fault == FaultLoseAll && f > from && m.h[f].At <= m.h[to].At+storeTime
	})
}

// nodeFailed reports whether the node of a connection was killed or was stopping when the
// connection ended, or whether anything else happened to it since the DISCONNECT.
func (m *model) nodeFailed(k *conn) bool {
	ends := false
	for _, f := range m.faults {
		e := &m.h[f]
		switch {
		case f > k.closed || e.Node != k.node:
		case f > k.disconnect:
			return true
		case e.Fault == FaultKill || e.Fault == FaultStop || e.Fault == FaultReplace:
			ends = true
		case e.Fault == FaultStart && f < k.connect:
			ends = false
		}
	}
	return ends
}

// wasCutOff reports whether the client sent its DISCONNECT to a node that was cut off from all
// others, and since so long before the end of the connection that they may have declared the node
// lost. They have then published the will, although a subscriber may see it only later.
func (m *model) wasCutOff(k *conn) bool {
	cut := none
	for _, f := range m.faults {
		switch e := &m.h[f]; {
		case f > k.disconnect:
		case e.Fault == FaultHeal:
			cut = none
		case e.Node == k.node && (e.Fault == FaultPartition || e.Fault == FaultFlaky):
			cut = f
		}
	}
	return cut != none && m.h[k.closed].At-m.h[cut].At >= lostTime
}

// closedWithOthers reports whether the node closed another connection at the same moment, or since
// the DISCONNECT, for which its client had given no reason. A node without a lease closes all
// connections, whatever it has not read yet, and cannot tell clients of MQTT 3.1.1 why. If it has
// read the DISCONNECT, the others may have declared it lost before they learn of the DISCONNECT.
func (m *model) closedWithOthers(k *conn) bool {
	return slices.ContainsFunc(m.conns, func(o *conn) bool {
		if o.node != k.node || o.by != ByPeer || o.disconnect != none {
			return false
		}
		meanwhile := o.closed > k.disconnect && o.closed < k.closed
		if !meanwhile && (m.h[o.closed].At-m.h[k.closed].At).Abs() > together {
			return false
		}
		return !slices.ContainsFunc(m.clients[o.client].conns, func(next *conn) bool {
			return next.connect > o.connect && next.connect < o.closed
		})
	})
}

// isStoredAsDone reports whether a shared store certainly knows at a time that a will was
// published: a session has got it, and since then all nodes have kept their data for long enough.
func (m *model) isStoredAsDone(will *message, at time.Duration) bool {
	by := at - storeTime
	if will.interrupted > 0 && m.h[m.lostAll].At > by {
		return false
	}
	return m.cameBefore(will, sort.Search(len(m.h), func(i int) bool { return m.h[i].At > by }))
}

// cameBefore reports whether any session got a message before an event.
func (m *model) cameBefore(msg *message, event int) bool {
	return slices.ContainsFunc(m.sessions, func(s *session) bool {
		return slices.ContainsFunc(s.deliveries, func(d *delivery) bool {
			return d.m == msg && d.event < event
		})
	})
}
