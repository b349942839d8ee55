package session

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func (d *desk) pushCopy(payload string) {
	d.s.Push(Entry{Msg: message(payload), QoS: 2, Share: "$share/g/t", Redelivered: true})
	d.sendQueued()
}

// lockRequests returns the payloads for which the session requests locks.
func (d *desk) lockRequests() (list []string) {
	for _, e := range d.s.NextToLock() {
		list = append(list, string(e.Msg.Payload))
	}
	return list
}

func (d *desk) decide(verdicts map[string]LockState) (all bool) {
	defer d.sendQueued()
	return d.s.ApplyLocks(func(e *Entry) LockState { return verdicts[string(e.Msg.Payload)] })
}

// [MQTT-4.8.2-5]
func TestMessageThatNeedsALockIsSentOnlyWithIt(t *testing.T) {
	d := newDesk(t, roomy())
	d.push(2, "before")
	for _, name := range []string{"won", "lost", "open", "last"} {
		d.pushCopy(name)
	}
	d.push(1, "behind")
	require.Empty(t, d.lockRequests(), "there is no client")
	d.attach(Conn{UseLocks: true})
	d.expect("before")
	require.Equal(t, []string{"won", "lost", "open", "last"}, d.lockRequests())
	require.Empty(t, d.lockRequests(), "one lock request at a time")
	require.False(t, d.decide(map[string]LockState{"won": LockHeld, "lost": LockHeldElsewhere, "last": LockHeld}))
	d.expect("won")
	require.Contains(t, d.log.take(), "withdrawn lost")

	require.Equal(t, []string{"open", "last"}, d.lockRequests())
	d.pushCopy("later")
	require.True(t, d.decide(map[string]LockState{"open": LockHeld, "last": LockHeld, "later": LockHeld}))
	d.expect("open", "last", "behind")
	require.Equal(t, []string{"later"}, d.lockRequests(), "it was not in the last lock request")
}

// SendQueued is not called for a connection that is broken.
func TestLockIsNotRequestedTwice(t *testing.T) {
	d := newDesk(t, roomy())
	d.attach(Conn{UseLocks: true})
	d.pushCopy("won")
	require.Equal(t, []string{"won"}, d.lockRequests())
	d.s.ApplyLocks(func(*Entry) LockState { return LockHeld })
	require.Empty(t, d.lockRequests())
}

func TestOnlyStoredMessagesAreLocked(t *testing.T) {
	d := newDesk(t, roomy())
	d.s.Hold(true, 0)
	d.attach(Conn{UseLocks: true})
	d.pushCopy("stored")
	d.pushCopy("not stored")
	require.Empty(t, d.lockRequests())
	d.s.Stored(1)
	d.sendQueued()
	require.Equal(t, []string{"stored"}, d.lockRequests())
	reserved := d.s.Reserve(func(*Entry) bool { return true })
	require.True(t, d.s.IsLocking(&reserved[0]))
	require.False(t, d.s.IsLocking(&reserved[1]))
}

func TestNothingNeedsALockWithoutLocks(t *testing.T) {
	d := newDesk(t, roomy())
	d.attach(Conn{})
	d.pushCopy("copy")
	d.expect("copy")
}

// A lock for a later entry would let the paged ones before it pass without theirs.
func TestPagedMessagesAreLockedInTheirTurn(t *testing.T) {
	d := newDesk(t, roomy())
	d.pushCopy("first")
	d.pushCopy("second")
	var stored []Entry
	d.s.Entries(func(e *Entry) { stored = append(stored, *e) })
	require.True(t, d.s.PageOut(d.s.Mark(), 0))
	d.pushCopy("last")
	d.attach(Conn{UseLocks: true})
	d.s.PageIn(stored[:1], stored[0].Seq)
	d.sendQueued()
	require.Equal(t, []string{"first"}, d.lockRequests())
	d.decide(map[string]LockState{"first": LockHeld})
	d.expect("first")

	d.s.PageIn(stored[1:], stored[1].Seq)
	d.sendQueued()
	d.expect()
	require.Equal(t, []string{"second", "last"}, d.lockRequests())
}
