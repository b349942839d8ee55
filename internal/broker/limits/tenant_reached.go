package limits

import (
	"slices"
	"time"
)

// A tenant that seems to be below its limits may have reached one a moment ago, and a rate does not
// show in its usage at all. So each node remembers what the limits have done.

// effects says what each counter of tenant.effectCounts counts.
var effects = [...]string{
	"messages were dropped at the limit of queued bytes",
	"clients were refused at the limit of connections",
	"clients were refused at the limit of sessions",
	"subscriptions were refused at their limit",
	"messages were not retained at their limit",
	"publishers were slowed down to the rates",
	"publishers were refused, because too many of their messages wait for a bridge or a subscription",
}

// effectTime is how long an effect is remembered.
const effectTime = time.Minute

// effect is the last value of a counter, and when that was first seen.
type effect struct {
	count uint64
	at    time.Time
}

func (t *tenant) effectCounts() [len(effects)]uint64 {
	a := t.account
	return [...]uint64{
		a.Refused(QueuedBytes), t.refusedConnections, a.Refused(Sessions),
		a.Refused(Subscriptions),
		a.Refused(RetainedMessages) + a.Refused(RetainedBytes), t.rate.Waits(),
		a.turnedAway.Load(),
	}
}

func (t *tenant) noteEffects(now time.Time) {
	for i, n := range t.effectCounts() {
		if n != t.effects[i].count {
			t.effects[i] = effect{n, now}
		}
	}
}

func (e *effect) isRecent(now time.Time) bool { return e.count > 0 && now.Sub(e.at) < effectTime }

// Effects says in plain English what the limits of a tenant have done on this node in the last
// minute.
func (l *Tenants) Effects(name string) (texts []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t, now := l.tenants[name], time.Now()
	if t == nil {
		return nil
	}
	t.noteEffects(now)
	for i, text := range effects {
		if t.effects[i].isRecent(now) {
			texts = append(texts, text)
		}
	}
	if now.Before(t.heldUntil) && t.limits != (counts{}) {
		texts = append(texts, "places were kept for the clients of a node that has gone")
	}
	return texts
}

// Dropping returns the tenants whose limit of queued bytes has dropped messages on this node in the
// last minute, sorted.
func (l *Tenants) Dropping() (names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	for name, t := range l.tenants {
		t.noteEffects(now)
		if t.effects[0].isRecent(now) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
