package brokertest

import (
	"strconv"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// receipts are the numbers that a subscriber, or a shared group, has got from each topic.
type receipts struct {
	shared  bool
	byTopic map[string][]int
}

func (r *receipts) add(topic string, n int) {
	if r.byTopic == nil {
		r.byTopic = make(map[string][]int)
	}
	r.byTopic[topic] = append(r.byTopic[topic], n)
}

func (r *receipts) count(topic string) map[int]int {
	count := make(map[int]int)
	for _, n := range r.byTopic[topic] {
		count[n]++
	}
	return count
}

// check checks the messages of a publisher: everything that was acknowledged has arrived, QoS 2
// messages only once [MQTT-4.3.3-13], and in the order in which they were published [MQTT-4.6.0-5].
// Two members of a group may get a QoS 2 message if the process is killed, or the store fails,
// while one hands it on to the other; see the known gaps in docs/guarantees.md.
func (r *receipts) check(l *life, who string, p *publisher) {
	had, count := r.byTopic[p.topic], r.count(p.topic)
	for n := range p.next {
		if !p.refused[n] {
			require.NotZero(l.t, count[n], "%s: message %d of %s is lost: %v", who, n, p.topic, had)
		}
		if p.qos == 2 && (l.gentle || !r.shared) {
			require.LessOrEqual(l.t, count[n], 1, "%s: message %d of %s: %v", who, n, p.topic, had)
		}
	}
	if r.shared {
		return // its members get messages independently of each other
	}
	last, seen := -1, map[int]bool{}
	for _, n := range had {
		if !seen[n] {
			require.Greater(l.t, n, last, "%s: order of %s: %v", who, p.topic, had)
			last = n
		}
		seen[n] = true
	}
}

// mortal is a client whose connections all end without a DISCONNECT. Each connection has a will
// with a number of its own.
type mortal struct {
	lifeClient
	delay  time.Duration
	lost   time.Time
	stored bool        // the broker has stored the will before the CONNACK
	wills  []willCount // by number
}

// willCount is how often a will must arrive at least and at most.
type willCount struct{ least, most int }

func newMortal(l *life) *mortal {
	m := &mortal{lifeClient: lifeClient{life: l, id: "mortal", version: packets.V5}}
	m.connect()
	return m
}

func (m *mortal) connect() {
	m.settle(true)
	m.delay = time.Duration(m.rand.IntN(2)) * time.Second
	m.stored = !m.process.failed
	p := lasting(m.id, false)
	p.Will = &packets.Will{QoS: 2, TopicName: "will", Payload: []byte(strconv.Itoa(len(m.wills)))}
	p.Will.Properties.WillDelayInterval = packets.Some(uint32(m.delay / time.Second))
	m.tell("mortal has will %d with a delay of %v", len(m.wills), m.delay)
	m.wills = append(m.wills, willCount{0, 1})
	m.open(p)
}

func (m *mortal) lose() {
	if m.conn != nil {
		m.lost = time.Now()
	}
	m.lifeClient.lose()
}

// settle decides what must happen to the last will, now that the client connects again, or never
// will. The will is published once [MQTT-3.1.2-8], unless the client is back before the end of the
// delay [MQTT-3.1.3-9], or while the store fails. After a restart, the delay may begin again.
func (m *mortal) settle(returns bool) {
	if len(m.wills) == 0 {
		return
	}
	last := &m.wills[len(m.wills)-1]
	begun := m.lost
	if m.restarted.After(begun) {
		begun = m.restarted
	}
	// If the process is killed while the store fails, the next one does not know that the client
	// was back.
	knows := !m.process.failed
	switch {
	case m.delay > 0 && time.Since(m.lost) < m.delay:
		if knows {
			last.most = 0
		}
	case m.delay == 0 || time.Since(begun) > m.delay:
		if m.stored && (knows || !returns) {
			last.least = 1
		}
	}
}

// check checks how often a subscriber has got the wills.
func (m *mortal) check(s *subscriber) {
	count := s.had.count("will")
	for n, want := range m.wills {
		require.GreaterOrEqual(m.t, count[n], want.least, "%s: will %d is lost", s.id, n)
		require.LessOrEqual(m.t, count[n], want.most, "%s: will %d", s.id, n)
	}
}
