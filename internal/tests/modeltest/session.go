package modeltest

import (
	"errors"
	"math"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// session is the state of section 4.1.
type session struct {
	id         string
	tenant     string
	conn       *connection // nil while the client is away
	connecting bool        // it waits for its CONNACK
	left       span        // when its last connection has ended
	expiry     uint32
	will       *packets.Will
	// staleExpiry is a longer interval that may hold instead; see the gap expiry-not-lowered.
	staleExpiry uint32

	subscriptions map[string]*subscription
	deliveries    []*delivery     // in the order in which they came about
	received      map[uint16]bool // the client's QoS 2 messages without a PUBREL
	published     *message        // the last one of its client
	withheld      []*message      // those that it has not got for lack of the right
	// crashed is set once the broker has crashed. It may then repeat a PUBREL.
	crashed         bool
	loss            loss
	hasDoubtfulLoss bool      // see noteDrop
	emptyAt         time.Time // when its queue was last known to be empty
	// completedAgain counts the exchanges of QoS 2 whose ends a crash may have lost.
	completedAgain int
	releasedAgain  []time.Time // when the broker has repeated the PUBREL of such an exchange
}

// connection is what lasts only from a CONNECT to the end of its connection.
type connection struct {
	*packets.Connect
	seemsNew     bool            // the session goes on, but has got Session Present 0
	former       map[uint16]bool // see confirmLoss
	since        time.Time       // of its CONNACK
	formerExpiry uint32          // of its session

	answers []string // one of these must answer the client's last request
	pubRels []uint16 // the PUBRECs that the broker has not answered yet
	aliases map[uint16]string
	// open has the identifiers of the PUBLISH and PUBREL packets whose exchanges are not complete.
	// It is true for those that started with a PUBLISH on this connection.
	open map[uint16]bool
}

func (c *connection) isV5() bool { return c.ProtocolVersion == packets.V5 }

func (c *connection) expect(answer packets.Packet) { c.answers = append(c.answers, Describe(answer)) }

// smallestWindow is how many messages a client without a Receive Maximum gets at least before it
// acknowledges one.
const smallestWindow = 10

func (c *connection) hasRoom() bool {
	return len(c.open) < int(c.Properties.ReceiveMaximum.Or(smallestWindow))
}

// takes reports whether a message fits the Maximum Packet Size. Scripts have no sizes near it.
func (c *connection) takes(msg *message) bool {
	return uint32(len(msg.Payload)) < c.Properties.MaximumPacketSize.Or(math.MaxUint32)
}

func (s *session) endsAt() span { return s.endsWithin(math.MaxUint32) }

// endsWithin is the end of the session, or some seconds after its connection if that is earlier.
func (s *session) endsWithin(seconds uint32) span {
	least := min(seconds, s.expiry)
	most := min(seconds, max(s.expiry, s.staleExpiry))
	return span{s.left.after(least).earliest, s.left.after(most).latest}
}

// willAt is the end of the delay or of the session, whichever is first [MQTT-3.1.2-8].
func (s *session) willAt() span {
	return s.endsWithin(s.will.Properties.WillDelayInterval.Value)
}

func (m *Model) mayHaveExpired(s *session) bool {
	return s.conn == nil && !m.now.Before(s.endsAt().earliest)
}

// connect does what other clients may notice before the CONNACK.
func (m *Model) connect(p *packets.Connect) {
	if m.graced != nil && m.graced.id == p.ClientID {
		m.graced = nil
	}
	s := m.sessions[p.ClientID]
	if s == nil {
		return
	}
	s.connecting = true
	if s.conn != nil {
		m.Closed(s.id) // [MQTT-3.1.4-3]
	}
	if p.CleanStart {
		m.endSession(s) // [MQTT-3.1.2-4]
	}
}

// Connected judges the CONNACK that has accepted a CONNECT.
func (m *Model) Connected(p *packets.Connect, ack *packets.ConnAck) error {
	s := m.sessions[p.ClientID]
	tellsLoss := false
	if s != nil {
		var err error
		if tellsLoss, err = m.judgeLoss(s, p, ack); err != nil {
			return err
		}
	}
	switch {
	case tellsLoss:
	case p.ProtocolVersion == packets.V31: // it has no Session Present; see IsCertain
	case ack.SessionPresent && s == nil:
		return errors.New("session present: it should have ended [MQTT-4.1.0-2]")
	case !ack.SessionPresent && s != nil && !m.mayHaveExpired(s):
		return errors.New("session lost: it has not expired [MQTT-3.1.2-23]")
	case !ack.SessionPresent && s != nil:
		m.endSession(s)
		s = nil
	case ack.SessionPresent && s.staleExpiry > s.expiry && m.mayHaveExpired(s):
		m.Gaps["expiry-not-lowered"]++
	}
	if s == nil {
		s = &session{
			id: p.ClientID, tenant: m.tenantOf(p.ClientID),
			subscriptions: make(map[string]*subscription), received: make(map[uint16]bool),
		}
		m.sessions[s.id] = s
	}
	s.conn = &connection{
		Connect: p, since: m.now, formerExpiry: max(s.expiry, s.staleExpiry),
		aliases: make(map[uint16]string), open: make(map[uint16]bool),
		seemsNew: tellsLoss && p.ProtocolVersion != packets.V31,
	}
	s.staleExpiry = 0
	s.connecting = false
	s.will = p.Will // a will that is still delayed is not sent [MQTT-3.1.3-9]
	s.expiry = p.Properties.SessionExpiryInterval.Value
	if !s.conn.isV5() && !p.CleanStart {
		s.expiry = math.MaxUint32
	}
	s.excuseTooLarge(s.conn)
	for _, d := range s.deliveries {
		d.resumed = true
	}
	m.offerToMember(s)
	m.repeatRetained(s)
	m.excuseDenied()
	return nil
}

// Refused records that a CONNECT was refused.
func (m *Model) Refused(client string) {
	if s := m.sessions[client]; s != nil {
		s.connecting = false
	}
}

// excuseTooLarge lets the broker discard what a connection does not take [MQTT-3.1.2-25].
func (s *session) excuseTooLarge(c *connection) {
	for _, d := range s.deliveries {
		d.optional = d.optional || !c.takes(d.msg) && d.state != released
	}
}

// IsCertain reports whether the model knows without a CONNACK if a client has a session.
func (m *Model) IsCertain(client string) bool {
	s := m.sessions[client]
	return s == nil || s.conn != nil || m.soon().after(5).latest.Before(s.endsAt().earliest)
}

// Expiry returns the Session Expiry Interval of a connected client.
func (m *Model) Expiry(client string) uint32 { return m.sessions[client].expiry }

// IsUnreleased reports whether a connected client still has to send the PUBREL for an identifier.
func (m *Model) IsUnreleased(client string, id uint16) bool {
	return m.sessions[client].received[id] && !m.MayRepeat(client, id)
}

func (m *Model) disconnect(s *session, p *packets.Disconnect) {
	s.expiry = p.Properties.SessionExpiryInterval.Or(s.expiry)
	if p.ReasonCode == packets.Success {
		s.will = nil // [MQTT-3.14.4-3]
	}
	m.Closed(s.id)
}

// Closed records that a client's connection ends.
func (m *Model) Closed(client string) {
	s := m.sessions[client]
	s.conn = nil
	s.left = m.soon()
	for _, d := range s.deliveries {
		d.optional = d.optional || d.qos == 0
	}
	m.memberLeaves(s)
	if s.expiry == 0 && s.staleExpiry == 0 {
		m.endSession(s)
	}
	m.Advance(m.now)
}

// willGrace is the time in seconds for which ClosedForResending delays a will. No script has a
// longer Will Delay Interval.
const willGrace = 30

// ClosedForResending is Closed for a client whose messages the broker has discarded. Its will waits
// even if the session ends, and any CONNECT of the client cancels it. It returns when the will has
// been published otherwise. There must be no fault until then.
func (m *Model) ClosedForResending(client string) (publishedAt time.Time) {
	s := m.sessions[client]
	if s.will != nil {
		m.graced = &session{id: s.id, tenant: s.tenant, will: s.will, left: m.soon()}
		publishedAt = m.graced.left.after(willGrace).latest
	}
	s.will = nil
	m.Closed(client)
	return publishedAt
}

func (m *Model) endSession(s *session) {
	delete(m.sessions, s.id)
	m.memberEnds(s)
	m.queueEnds(s)
	if s.will != nil {
		m.publishWill(s, m.soon())
	}
}

func (m *Model) publishWill(s *session, at span) {
	w := s.will
	s.will = nil
	at.latest = later(at.latest, m.soon().latest)
	m.routedAt = later(m.routedAt, at.latest)
	isDelayed := w.Properties.WillDelayInterval.Value > 0
	if m.rights[s.id].NoWill || isDelayed && m.banned[s.id] {
		return
	}
	msg := &message{publisher: s.id, tenant: s.tenant, at: at, isWill: true, Publish: packets.Publish{
		TopicName: w.TopicName, Payload: w.Payload, QoS: w.QoS, Retain: w.Retain, Properties: w.Properties,
	}}
	msg.Properties.WillDelayInterval = packets.Optional[uint32]{}
	m.route(msg)
}
