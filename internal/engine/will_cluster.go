package engine

import "time"

// adoptedWill returns the will of a client whose node was lost. Its delay has not begun.
func (b *Broker) adoptedWill(clientID string, epoch uint64, encoded []byte, away int64) (*will, error) {
	m, delay, principal, err := decodeWill(encoded)
	if err != nil {
		return nil, err
	}
	m.Publisher = clientID
	if away != 0 { // the delay began when the client disconnected [MQTT-3.1.3-9]
		delay = max(0, delay-max(0, b.now().Sub(time.Unix(away, 0))))
	}
	return &will{
		b: b, client: ClientInfo{ClientID: clientID, Principal: &Principal{Name: principal}},
		message: m, delay: delay, epoch: epoch,
	}, nil
}

// doneWill returns a will that is never published, to take the place of one that is done.
func doneWill() *will { return &will{done: true} }

// clientID returns the ClientID of the client whose will this is.
func (w *will) clientID() string { return w.client.ClientID }

// claimed records the epoch of the claim with which the cluster has got the will.
func (w *will) claimed(epoch uint64) { w.epoch = epoch }

// backdate counts the delay from the disconnection of the client, if its session says that this
// was before began [MQTT-3.1.3-9].
func (w *will) backdate(began time.Time) {
	s := w.b.sessions.get(w.client.ClientID)
	if s == nil {
		return
	}
	s.mu.Lock()
	away, connected := s.away, s.conn != nil
	s.mu.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !connected && !away.IsZero() && away.Before(began) && w.timer != nil && w.timer.Stop() {
		w.timer.Reset(away.Add(w.delay).Sub(w.b.now()))
	}
}

// nextPause returns the pause before the next attempt to publish the will. It doubles each time.
func (w *will) nextPause() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pause = min(max(2*w.pause, willPause), willPauseMost)
	return w.pause
}

// resetPause makes the next pause the shortest one.
func (w *will) resetPause() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pause = 0
}
