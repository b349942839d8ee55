package modeltest

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// Options are the settings of the broker that change what clients get.
type Options struct {
	Cluster          bool
	PerSubscription  bool // see shoal.WithDeliveryPerSubscription
	QueueQoS0        bool // see shoal.WithQueuedQoS0
	Users            bool // each client has a user, and may have a tenant
	FilterOnDelivery bool
	Sticky           bool // all groups have shoal.SharedSticky
	QueuedMessages   int  // the limit of each queue, if it is small
	Lists            bool // each message for an absent client is a broadcast
	TellsLoss        bool // a full queue has the default policy, and not one that drops in silence
	DropsOldest      bool // a full queue has shoal.QueueDropOldest
	// Protected has the names of shoal.WithRefuseWhenFull. "group:x:y" is the group y of the tenant x.
	Protected []string
}

// Model is what a broker must know of its clients. It does no I/O, and reads no clock.
type Model struct {
	// Gaps counts the differences that were accepted, by their names in docs/gaps.md.
	Gaps map[string]int

	options  Options
	sessions map[string]*session
	retained map[retainedKey]*message
	rights   map[string]Rights
	banned   map[string]bool // see BeginBan
	shared   []*groupMessage
	graced   *session          // has only the will of ClosedForResending; may be nil
	active   map[string]member // by the filter of a sticky group

	now time.Time
	// eventAt is the last argument of Advance. It is before now if a packet is judged late.
	eventAt  time.Time
	stableAt time.Time // when the broker has recovered from the last fault
	routedAt time.Time // when it has routed the messages that nobody acknowledges to a client
	storedAt time.Time // when it has stored the retained messages of QoS 0
	// endedUntil is when it has forgotten the full queues of ended sessions, and reportedUntil
	// those of a failed node.
	endedUntil, reportedUntil time.Time
}

const (
	// instant is how long a healthy broker may take for something that needs no waiting.
	instant = 200 * time.Millisecond
	// rounding is how late a timer may be. MQTT counts whole seconds.
	rounding = time.Second + instant
	// commitDelay is how long a cluster may take to store a change that it has proposed.
	commitDelay = 20 * time.Millisecond
	// writeDelay is how long a single broker may keep a change for which no client waits.
	writeDelay = 5*time.Second + instant
	// clockRefresh is how often the broker stores its time.
	clockRefresh = 10*time.Second + instant
)

// New returns the model of an empty broker.
func New(o Options) *Model {
	return &Model{
		Gaps: make(map[string]int), options: o,
		sessions: make(map[string]*session), retained: make(map[retainedKey]*message),
		rights: make(map[string]Rights), active: make(map[string]member),
	}
}

// span is a moment that clients cannot know exactly.
type span struct{ earliest, latest time.Time }

func (s span) after(seconds uint32) span {
	if seconds == 0 {
		return s
	}
	d := time.Duration(seconds) * time.Second
	return span{s.earliest.Add(d - instant), s.latest.Add(d + rounding)}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// soon returns when the broker notices something that happens now.
func (m *Model) soon() span { return span{m.now, later(m.now, m.stableAt).Add(instant)} }

// IsRecovering reports whether the broker may still be recovering from a fault.
func (m *Model) IsRecovering() bool { return !m.now.After(m.stableAt) }

func (m *Model) allSessions() (list []*session) {
	for _, id := range slices.Sorted(maps.Keys(m.sessions)) {
		list = append(list, m.sessions[id])
	}
	return list
}

// Advance sets the time, and publishes the wills that may be due by then.
func (m *Model) Advance(now time.Time) {
	m.now, m.eventAt = later(m.now, now), now
	if s := m.graced; s != nil && !m.now.Before(s.left.after(willGrace).earliest) {
		m.graced = nil
		m.publishWill(s, s.left.after(willGrace))
	}
	for _, s := range m.allSessions() {
		if s.conn != nil {
			continue
		}
		if s.will != nil && !m.now.Before(s.willAt().earliest) {
			m.publishWill(s, s.willAt())
		}
		if m.mayHaveExpired(s) {
			m.memberEnds(s)
		}
		if m.now.After(s.endsAt().latest) && !m.IsRecovering() {
			m.endSession(s)
		}
	}
	m.excuseDenied()
	m.noteActiveMembers()
	m.noteEmptyQueues()
}

// NextStepAt returns when a client may do something again. Before that, the model could not tell
// whether a will or a QoS 0 message is routed before or after it.
func (m *Model) NextStepAt() time.Time {
	at := m.routedAt
	for _, s := range m.sessions {
		if s.conn == nil && s.will != nil && s.willAt().earliest.Before(m.soon().latest.Add(time.Second)) {
			at = later(at, s.willAt().latest)
		}
	}
	return at
}

// WillsDoneAt is NextStepAt for a step that may take long. No will is due during it.
func (m *Model) WillsDoneAt() time.Time {
	at := m.routedAt
	for _, s := range m.sessions {
		if s.conn == nil && s.will != nil {
			at = later(at, s.willAt().latest)
		}
	}
	return at
}

// HasDelayedWillWithin reports whether the delay of a will may end within some time.
func (m *Model) HasDelayedWillWithin(d time.Duration) bool {
	return slices.ContainsFunc(m.allSessions(), func(s *session) bool {
		return s.conn == nil && s.will != nil && s.willAt().earliest.Before(m.now.Add(d))
	})
}

// NextFaultAt returns from when on a fault must lose nothing.
func (m *Model) NextFaultAt() time.Time { return later(m.NextStepAt(), later(m.stableAt, m.storedAt)) }

// Fault is the end of a broker or of some of its nodes.
type Fault struct {
	Clients   []string  // their connections end
	Crash     bool      // there was no time to store anything
	Recovered time.Time // the broker works as before from then on
	// ClockBehind says that all nodes start with a clock that is behind.
	ClockBehind bool
}

// Fail records a fault that starts now.
func (m *Model) Fail(f Fault) {
	m.stableAt = f.Recovered
	m.groupsFail(f)
	for _, s := range m.allSessions() {
		hit := slices.Contains(f.Clients, s.id)
		m.deliveriesFail(s, f.Crash, hit)
		if f.Crash {
			m.withheldFail(s)
		}
		if hit && f.Crash && m.options.Cluster && m.now.Sub(s.conn.since) < commitDelay {
			s.staleExpiry = s.conn.formerExpiry
		}
	}
	m.queuesFail()
	ended := make(map[*session]*connection)
	for _, id := range f.Clients {
		ended[m.sessions[id]] = m.sessions[id].conn
		m.Closed(id)
	}
	for s, c := range ended { // in any order, so a will may still come on any of them
		s.excuseTooLarge(c)
	}
	if f.ClockBehind {
		m.blurTimes(f.Recovered.Sub(m.now))
	}
}

// blurTimes records a stop whose length the broker cannot know. It may count nothing of the stop,
// or up to clockRefresh. What has expired before stays expired.
func (m *Model) blurTimes(stop time.Duration) {
	m.Gaps["time-unseen"]++
	spans := make(map[*span]bool)
	for _, s := range m.sessions {
		spans[&s.left] = true
		for _, d := range s.deliveries {
			spans[&d.msg.at] = true
		}
	}
	for _, msg := range m.retained {
		spans[&msg.at] = true
	}
	for _, g := range m.shared {
		spans[&g.msg.at] = true
	}
	for s := range spans {
		s.earliest = s.earliest.Add(-clockRefresh)
		s.latest = s.latest.Add(stop)
	}
	m.Advance(m.now)
}

// Sent records a packet that a client sends.
func (m *Model) Sent(client string, packet packets.Packet) {
	s := m.sessions[client]
	if s != nil && packet.Type() != packets.TypeConnect {
		s.confirmLoss()
	}
	switch p := packet.(type) {
	case *packets.Connect:
		m.connect(p)
	case *packets.Disconnect:
		m.disconnect(s, p)
	case *packets.Subscribe:
		m.subscribe(s, p)
	case *packets.Unsubscribe:
		m.unsubscribe(s, p)
	case *packets.Publish:
		m.publish(s, p)
	case *packets.PubRel:
		delete(s.received, p.PacketID)
		s.conn.takeFormer(p.PacketID)
		s.conn.expect(&packets.PubComp{PacketID: p.PacketID})
	case *packets.PubAck:
		m.complete(s, s.inFlight(p.PacketID))
	case *packets.PubRec:
		m.pubRecSent(s, p)
	case *packets.PubComp:
		m.pubCompSent(s, p)
	}
}

// Got judges a packet that a client has got after its CONNACK.
func (m *Model) Got(client string, packet packets.Packet) error {
	s := m.sessions[client]
	switch p := packet.(type) {
	case *packets.Publish:
		return m.gotPublish(s, p)
	case *packets.PubRel:
		return m.gotPubRel(s, p)
	}
	if ack, ok := packet.(*packets.SubAck); ok {
		ack.Properties.ReasonString = packets.Optional[string]{}
	}
	got := Describe(packet)
	if !slices.Contains(s.conn.answers, got) {
		return fmt.Errorf("wrong answer: expected %q", s.conn.answers)
	}
	s.conn.answers = nil
	if s.published != nil {
		s.published.isOpen = false
	}
	return nil
}

// AwaitsAnswer reports whether the broker has not answered a client's last request yet.
func (m *Model) AwaitsAnswer(client string) bool { return m.sessions[client].conn.answers != nil }

// Due returns an error that names the packets which the broker must send without anything else
// happening, or nil if there are none.
func (m *Model) Due() error {
	var all []error
	for _, s := range m.allSessions() {
		if s.conn == nil {
			continue
		}
		if s.conn.answers != nil {
			all = append(all, fmt.Errorf("missing answer: %s lacks %s", s.id, s.conn.answers[0]))
		}
		all = append(all, m.dueFor(s))
	}
	return errors.Join(append(all, m.dueForGroups())...)
}
