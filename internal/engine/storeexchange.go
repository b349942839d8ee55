package engine

import "time"

// When a client publishes a QoS 2 message, the journal gets the queue entries of the subscribers,
// and then the packet identifier. If the broker crashed after it had stored only the entries, the
// client would send the message again after the restart, and the subscribers would get it twice. So
// the journal of a broker without a cluster begins no commit in between, and puts all of them into
// one unit, however large it becomes.

// exchanges counts the QoS 2 messages whose changes are being written. It is guarded by
// storeLog.mu.
type exchanges struct {
	open int
	// cut is closed when the next commit has begun. Until then, no exchange begins. It is nil while
	// no commit waits.
	cut  chan struct{}
	none chan struct{} // closed when open is 0; nil while no commit waits
}

// exchangeLimit is how long a commit waits for exchanges. They take microseconds, unless the
// machine is busy.
const exchangeLimit = time.Second

// beginExchange is called before the first change of an exchange is written.
func (j *storeLog) beginExchange() {
	j.mu.Lock()
	defer j.mu.Unlock()
	for j.exchanges.cut != nil {
		cut := j.exchanges.cut
		j.mu.Unlock()
		<-cut
		j.mu.Lock()
	}
	j.exchanges.open++
}

// endExchange is called after the last change of an exchange was written.
func (j *storeLog) endExchange() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.exchanges.open--
	if j.exchanges.open == 0 && j.exchanges.none != nil {
		close(j.exchanges.none)
		j.exchanges.none = nil
	}
}

// awaitExchanges returns when no exchange is being written, at the latest after exchangeLimit. The
// caller holds mu, and calls letExchanges when it has taken the changes.
func (j *storeLog) awaitExchanges() {
	if j.exchanges.open == 0 {
		return
	}
	none := make(chan struct{})
	j.exchanges.cut, j.exchanges.none = make(chan struct{}), none
	j.mu.Unlock()
	limit := time.NewTimer(exchangeLimit)
	defer limit.Stop()
	select {
	case <-none:
	case <-limit.C:
	}
	j.mu.Lock()
}

// letExchanges lets exchanges begin again. The caller holds mu.
func (j *storeLog) letExchanges() {
	if j.exchanges.cut != nil {
		close(j.exchanges.cut)
		j.exchanges.cut, j.exchanges.none = nil, nil
	}
}
