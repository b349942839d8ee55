package wiring

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// letters has the dead letters of a Consumer. The node with the session stores them
// and sends them again, whichever node has run the handler.
type letters struct {
	b   *engine.Broker
	cfg deadletters.Config
	// total counts the dead letters that this node has made.
	total atomic.Uint64

	mu   sync.Mutex
	turn *lettersTurn // nil unless this node is connected to the session
}

// lettersTurn is the time for which this node is connected to the session.
type lettersTurn struct {
	store  *deadletters.Store
	began  time.Time
	recent deadletters.Recent
}

// lettersName returns the name of a subscription's dead letters, which no bridge can have.
func lettersName(subscription string) string { return naming.SubscriptionLetters + subscription }

// start stores dead letters and sends them again through sub, until stop is called.
func (l *letters) start(sub *inproc.Subscription) (stop func()) {
	store := deadletters.Start(l.b, sub, l.cfg)
	l.setTurn(&lettersTurn{store: store, began: time.Now()})
	return func() {
		l.setTurn(nil)
		store.Stop()
	}
}

func (l *letters) setTurn(t *lettersTurn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.turn = t
}

func (l *letters) currentTurn() *lettersTurn {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.turn
}

// add makes a dead letter of a message. The message is acknowledged when the letter is stored. Only
// the Dispatcher calls add. It runs between start and stop, so there always is a turn.
func (l *letters) add(m *engine.Message, d *inproc.Delivery, reason string) {
	t := l.currentTurn()
	why := deadletters.Refusal{Reason: redact.For(l.cfg.Log.Handler(), reason)}
	if t.store.Add(m, d, why) {
		l.total.Add(1)
		t.recent.Add(time.Now(), why.Reason, t.store.Subscription().Delivered())
	}
}

// These are values of shoal.BridgeState.
const (
	stateStandby = "standby"
	stateRunning = "running"
)

// describe returns the subscription as if it were a bridge, because the status, the commands and
// the pages find dead letters in the list of bridges.
func (l *letters) describe() inventory.Bridge {
	d := inventory.Bridge{Name: l.cfg.Bridge, State: stateStandby}
	d.SetAside = l.total.Load()
	d.DeadLetters, d.DeadLetterBytes = l.b.QueueSize(deadletters.SessionID(l.cfg.Bridge))
	t := l.currentTurn()
	if t == nil {
		return d
	}
	d.State = stateRunning
	d.Since = t.began
	d.Delivered = t.store.Subscription().Delivered()
	d.Queued, d.QueuedBytes = l.b.QueueSize(l.cfg.ClientID)
	if s := l.b.Sessions().Wake(l.cfg.ClientID); s != nil {
		d.OldestAge = s.Snapshot(false).OldestAge
	}
	problem, since := t.store.Problem()
	if problem == "" {
		problem, since = t.recent.Problem(time.Now(), d.Delivered, d.DeadLetters)
	}
	d.Problem = strings.Join(strings.Fields(redact.Text(problem)), " ")
	d.ProblemSince = since
	return d
}
