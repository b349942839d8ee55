package engine

import "time"

// The broker disconnects a client whose messages it has discarded, so that the client sends them
// again (publish_hold.go). A will would report a failure that has not happened. It may also go to
// the very queue that is full, and the wills of a fleet could keep that queue full for good.
//
// So after this one disconnect, the will has a grace period. It is not published before the end of
// that period, even if the session ends, and any new connection of the client cancels it meanwhile.
// Only this process knows of the period. If it fails, the will is published as usual.

const willGrace = 30 * time.Second

// grantWillGrace gives the will of the connection a grace period.
func (c *Conn) grantWillGrace() {
	var w *Will
	c.s.Visit(func() {
		if c.s.conn == c {
			w = c.s.will
		}
	})
	if w != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.hasGrace = true
	}
}

// startGrace starts the grace period, unless it has started before, and returns what is left of it.
func (w *Will) startGrace() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.hasGrace || w.done {
		return 0
	}
	if w.graceEnds.IsZero() {
		w.graceEnds = time.Now().Add(willGrace)
		if w.b.cluster == nil {
			w.b.wills.addOutlasting(w)
		}
	}
	return max(0, time.Until(w.graceEnds))
}

func (w *Will) hadGrace() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.hasGrace
}

// isOvertakenInGrace reports whether a topic has got a retained message since the grace period
// started. A device that has returned under another ClientID may have retained "online" there,
// which would have replaced a will that was on time.
func (w *Will) isOvertakenInGrace(topic string) bool {
	w.mu.Lock()
	ends := w.graceEnds
	w.mu.Unlock()
	if ends.IsZero() {
		return false
	}
	b := w.b
	started := b.Nano() + b.clock.Correction() - int64(time.Since(ends)+willGrace)
	m, ok := b.retainedStore.Get(topic)
	return ok && m.ArrivedAt() > started
}

// CancelInGrace cancels the will if it has a grace period that is not over.
func (w *Will) CancelInGrace() {
	if w.startGrace() > 0 {
		w.cancelByClient()
	}
}
