package engine

import (
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// A client may not repeat a message that got an answer with an error [MQTT-4.4.0-2], and many
// libraries take such an answer for success. So a message that waiting would let in gets no answer,
// and the connection is closed. The client's session then repeats the message.
//
// The connection is closed after a delay, so that a waiting fleet does not connect over and over.
// Meanwhile the broker ignores the client's further messages of QoS 1 and 2, which must not
// overtake the refused one. It handles all other packets, because the client's acknowledgements may
// be what makes room.

// The connections are closed one in each withholdInterval, within these bounds of the delay.
const (
	withholdInterval = 10 * time.Millisecond
	minWithhold      = time.Second
	maxWithhold      = time.Minute
)

// withholdSchedule spreads the ends of the connections that wait.
type withholdSchedule struct {
	mu   sync.Mutex
	last time.Time // when the last of them ends
}

// next returns the delay for one more connection.
func (w *withholdSchedule) next(now time.Time) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	delay := min(max(w.last.Sub(now)+withholdInterval, minWithhold), maxWithhold)
	w.last = now.Add(delay)
	return delay
}

// takesRefusalCodes reports whether the client is told of a lack of room or a failing store with a
// reason code.
func (c *Conn) takesRefusalCodes() bool {
	return c.version >= packets.V5 && c.b.cfg.Compatibility.RefusalCodes
}

// withhold leaves a message of QoS 1 or 2 without an answer, and has the connection closed later.
func (c *Conn) withhold(batch *Batch, err *errs.Error) {
	batch.endRun() // the earlier messages are acknowledged
	why := closeReason{code: err.ReasonCode, reason: err.Reason}
	delay := c.b.withholding.next(time.Now())
	c.ensureExtras().withheld = time.AfterFunc(delay, func() { c.kick(why) })
}

// isWithholding reports whether withhold has been called.
func (c *Conn) isWithholding() bool { return c.readExtras().withheld != nil }

// endWithholding is called when the connection ends.
func (c *Conn) endWithholding() {
	if c.isWithholding() {
		c.extras.withheld.Stop()
	}
}
