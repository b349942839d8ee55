package history

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/topics"
)

// never is the index of an event that does not happen. none is that of an event that has not
// happened.
const (
	never = int(^uint(0) >> 1)
	none  = -1
)

// model is an ordered view of a history: the connections, their sessions, and what happened to each
// message. Events are identified by their indices in the history.
type model struct {
	h        History
	conns    []*conn // in the order of their CONNECT packets
	byConn   map[int]*conn
	sessions []*session // in the order in which they began
	clients  map[string]*client
	messages map[string]*message
	order    []*message // in the order in which they were first sent
	kills    []int
	lostAll  int // the last FaultLoseAll, or none
	faults   []int
	calms    []int
	quiet    int              // the last Quiet, or none
	limits   map[string]Event // by their Client

	excuseLostNodes bool
}

// client has everything that happened with one ClientID.
type client struct {
	conns    []*conn
	sessions []*session
	tangled  bool // several connections were opened at the same time, so their order is not known
}

// conn is one connection.
type conn struct {
	number                   int
	client, node             string
	connect, connack, closed int // none if it did not happen
	by                       string
	clean                    bool
	expiry                   uint32 // as requested by the client, or changed by the server
	will                     *Will
	session                  *session // nil if the connection was not accepted
	present                  bool
	disconnect               int // the DISCONNECT of the client
	disconnectCode           int
	disconnected             int // the DISCONNECT of the server
	drained                  int // the last Drained
	requests                 []request
	served                   int // when the last request was sent that was answered
	aliveUntil               time.Duration
}

// request is a packet of a client that was answered.
type request struct{ sent, answered int }

// session is a session of a client. It starts with a CONNACK without Session Present.
type session struct {
	client     string
	owner      *client
	conns      []*conn
	subs       []*subscription
	deliveries []*delivery
	drained    int // the last Drained of its connections
	due        int // what was accepted before this event must have arrived at drained
	uncertain  int // the event from which on the session may have ended; never if it has not
	unreleased map[uint16]*delivery
	lastQoS2   map[uint16]*delivery // by packet identifier
	// fromNothing: the first CONNACK has Session Present, although no session was known.
	fromNothing bool
}

// subscription is a filter of a SUBSCRIBE.
type subscription struct {
	Subscription
	filter  string // without $share and the name of the group
	group   string // the whole filter of a shared subscription, or ""
	sent    int
	acked   int // the SUBACK that granted it, or none
	granted int
	ended   int // the next UNSUBSCRIBE or SUBSCRIBE for the filter, or never
	unacked int // the UNSUBACK, or never
}

// message is a message with all its transmissions and deliveries.
type message struct {
	name    string
	topic   string
	client  string
	qos     int
	retain  bool
	empty   bool
	expires bool
	will    *conn // the connection of which it is the will
	// interrupted is how often all nodes have lost their data after the end of that connection, and
	// before a shared store certainly knew that the will was published.
	interrupted int
	sends       []*transmission
}

// transmission is a PUBLISH from a client.
type transmission struct {
	conn     *conn
	event    int
	packetID uint16
	dup      bool
	ack      int // the PUBACK or PUBREC, or none
	code     int
	// continues: the PUBLISH continues an exchange of QoS 2. again: the cluster certainly knows the
	// exchange, because not all nodes have lost their data since.
	continues, again bool
}

// delivery is a PUBLISH to a client. Repetitions in the same exchange of QoS 2 belong to the first
// one.
type delivery struct {
	m        *message
	conn     *conn
	event    int
	qos      int
	dup      bool
	retain   bool
	repeats  []int // repetitions in the same exchange
	released int   // the last PUBREL; 0 if there was none
}

func newModel(h History, o Options) *model {
	m := &model{
		h: h, byConn: make(map[int]*conn), clients: make(map[string]*client),
		messages: make(map[string]*message), quiet: none, lostAll: none,
		limits: make(map[string]Event), excuseLostNodes: o.ExcuseLostNodes,
	}
	b := builder{
		model: m, published: make(map[exchange]*transmission),
		subscribes: make(map[exchange]int), unsubscribes: make(map[exchange]int),
	}
	for i := range h {
		b.event(i, &h[i])
	}
	for _, s := range m.sessions {
		m.doubt(s)
	}
	return m
}

// matching returns all subscriptions that the session ever had for a topic.
func (s *session) matching(topic string) (list []*subscription) {
	for _, sub := range s.subs {
		if topics.Match(sub.filter, topic) {
			list = append(list, sub)
		}
	}
	return list
}

// copies returns how many copies of a message the session may get: one for each shared group, and
// one for all other subscriptions together. [MQTT-3.3.4-2] would allow one for each of those, too.
func (s *session) copies(topic string) int {
	groups := make(map[string]struct{})
	for _, sub := range s.matching(topic) {
		groups[sub.group] = struct{}{}
	}
	return max(1, len(groups))
}

// firstSent returns when the message was first sent, never for a will.
func (m *message) firstSent() int {
	if len(m.sends) == 0 {
		return never
	}
	return m.sends[0].event
}

// accepted returns the first successful acknowledgement, or none.
func (m *message) accepted() int {
	for _, t := range m.sends {
		if t.ack != none && !failed(t.code) {
			return t.ack
		}
	}
	return none
}

func (m *message) refused() bool {
	return slices.ContainsFunc(m.sends, func(t *transmission) bool {
		return t.ack != none && failed(t.code)
	})
}

// exchanges returns how often the message was published. A continued exchange of QoS 2 counts once.
func (m *message) exchanges() int {
	n := 0
	for _, t := range m.sends {
		if !t.again {
			n++
		}
	}
	return max(1, n) + m.interrupted
}

// calm reports whether there was no fault between two events.
func (m *model) calm(from, to int) bool {
	f, _ := slices.BinarySearch(m.faults, from)
	if f < len(m.faults) && m.faults[f] <= to {
		return false
	}
	if f == 0 {
		return true
	}
	c, _ := slices.BinarySearch(m.calms, from)
	return c > 0 && m.calms[c-1] > m.faults[f-1]
}

// shareOf returns the filter without $share and the group, and the whole filter if it is shared.
func shareOf(filter string) (matches, group string) {
	if s, ok, err := topics.ParseShare(filter); ok && err == nil {
		return s.Filter, filter
	}
	return filter, ""
}
