package brokertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// TestRandomLifeOfASingleNode checks what clients can rely on with a single broker and its store,
// whatever happens: the process is killed or stopped, the store fails, and clients lose their
// connections. The rules are in receipts.check and
// mortal.check.
//
// Each run has new seeds. CHAOS_SEED runs one seed again, and CHAOS_TIME runs new ones for as long
// as it says. A seed repeats what happens, but not the order in which goroutines run. So it may
// need several attempts to fail again.
func TestRandomLifeOfASingleNode(t *testing.T) {
	try := func(seed uint64) {
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newLife(t, seed).run() })
		}) {
			t.Fatalf("again: CHAOS_SEED=%d go test ./internal/tests/brokertest -run '^%s$' "+
				"-count=100 -failfast", seed, t.Name())
		}
	}
	if text := os.Getenv("CHAOS_SEED"); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		require.NoError(t, err, "CHAOS_SEED")
		try(seed)
		return
	}
	began := time.Now()
	lasts := time.Duration(0)
	least := longtest.Or[uint64](t, 30, 150)
	first := longtest.Or(t, 0, uint64(began.UnixMicro())) // the quick tests always have the same seeds
	if text := os.Getenv("CHAOS_TIME"); text != "" {
		var err error
		lasts, err = time.ParseDuration(text)
		require.NoError(t, err, "CHAOS_TIME")
		first = uint64(began.UnixMicro())
		least = 1
	}
	for seed := first; seed < first+least || time.Since(began) < lasts; seed++ {
		try(seed)
	}
}

// process is one run of the broker. Its store outlives it.
type process struct {
	*memory.Store
	broker *shoal.Broker
	rand   *rand.Rand // of Commit, which is called on one goroutine at a time
	killed atomic.Bool
	full   atomic.Bool
	failed bool // the store has been full since the process began
}

// Commit takes up to 2 ms. The process may be killed before or after the store has written.
func (p *process) Commit(ctx context.Context, ops []shoal.Op) error {
	time.Sleep(time.Duration(p.rand.IntN(1000)) * time.Microsecond)
	if p.killed.Load() {
		return shoal.ErrStorageClosed
	}
	if p.full.Load() {
		return errDiskFull
	}
	err := p.Store.Commit(ctx, ops)
	time.Sleep(time.Duration(p.rand.IntN(1000)) * time.Microsecond)
	if p.killed.Load() {
		return shoal.ErrStorageClosed
	}
	return err
}

func (p *process) Close() error { return nil }

// life is what happens to a broker and its clients with one seed.
type life struct {
	t         *testing.T
	rand      *rand.Rand
	process   *process
	began     time.Time
	restarted time.Time
	gentle    bool // the process is not killed, and the store does not fail
	failed    bool // the store has been full at some time

	publishers  []*publisher
	subscribers []*subscriber
	mortal      *mortal
	trace       []string
}

func newLife(t *testing.T, seed uint64) *life {
	l := &life{
		t: t, rand: rand.New(rand.NewPCG(seed, 1)), began: time.Now(), gentle: seed%4 == 0,
	}
	l.begin(memory.New())
	group := &receipts{shared: true}
	l.subscribers = []*subscriber{
		newSubscriber(l, "plain", new(receipts), "m/1", "m/2", "will"),
		newSubscriber(l, "overlap", new(receipts), "m/1", "m/+", "#"),
		newSubscriber(l, "member1", group, "$share/g/m/+"),
		newSubscriber(l, "member2", group, "$share/g/m/+"),
	}
	l.publishers = []*publisher{newPublisher(l, 1), newPublisher(l, 2)}
	l.mortal = newMortal(l)
	return l
}

// tell adds a line to the trace, which is printed if the test fails.
func (l *life) tell(format string, args ...any) {
	l.trace = append(l.trace, fmt.Sprintf("%v ", time.Since(l.began))+fmt.Sprintf(format, args...))
}

// run lets things happen. Then everything works again, and the clients must have what they were
// promised.
func (l *life) run() {
	defer func() {
		if l.t.Failed() {
			l.t.Log(strings.Join(l.trace, "\n"))
		}
	}()
	for range 60 {
		l.happen()
		l.step()
	}
	l.tell("everything works")
	l.process.full.Store(false)
	l.mortal.lose()
	for range 100 {
		for _, s := range l.subscribers {
			if s.conn == nil {
				s.connect(0)
			}
		}
		l.step()
		time.Sleep(time.Second)
	}
	l.mortal.settle(false)
	l.visit()
	for _, p := range l.publishers {
		require.Empty(l.t, p.inFlight, "%s has no acknowledgement", p.id)
		for _, s := range l.subscribers {
			s.had.check(l, s.id, p)
		}
	}
	for _, s := range l.subscribers[:2] {
		l.mortal.check(s)
	}
}

// happen does one thing, mostly to let clients publish.
func (l *life) happen() {
	kind := l.rand.IntN(24)
	if l.gentle && kind < 2 {
		return
	}
	switch kind {
	case 0:
		l.tell("the process is killed")
		l.restart(false)
	case 1:
		full := !l.process.full.Load()
		l.tell("the store is full: %t", full)
		l.process.full.Store(full)
		l.failed = true
		l.process.failed = true
	case 2:
		if l.rand.IntN(3) == 0 {
			l.tell("the broker is stopped")
			l.restart(true)
		}
	case 3:
		l.publishers[l.rand.IntN(2)].reconnect()
	case 4, 5, 6, 7:
		s := l.subscribers[l.rand.IntN(len(l.subscribers))]
		if s.conn != nil {
			s.lose()
		} else {
			s.connect(uint16(l.rand.IntN(4)))
		}
	case 8, 9:
		if l.mortal.conn != nil {
			l.mortal.lose()
		} else {
			l.mortal.connect()
		}
	case 10:
		time.Sleep(time.Duration(l.rand.IntN(3000)) * time.Millisecond)
	case 11:
		l.visit()
	default:
		l.publishers[l.rand.IntN(2)].publishSome()
	}
}

// step lets the clients answer what has arrived.
func (l *life) step() {
	for _, i := range l.rand.Perm(len(l.subscribers) + len(l.publishers)) {
		if i < len(l.subscribers) {
			l.subscribers[i].receive()
		} else {
			l.publishers[i-len(l.subscribers)].receive()
		}
	}
}

// begin starts a process.
func (l *life) begin(store *memory.Store) {
	l.process = &process{Store: store, rand: rand.New(rand.NewPCG(l.rand.Uint64(), 2))}
	l.process.broker = start(l.t, shoal.WithStorage(l.process))
	l.restarted = time.Now()
}

// restart ends the process, with a shutdown or without, and starts the next one.
func (l *life) restart(shutdown bool) {
	ended := time.Now()
	if shutdown {
		stop(l.t, l.process.broker)
	}
	l.process.killed.Store(true)
	for _, s := range l.subscribers {
		s.lose()
	}
	if l.mortal.conn != nil {
		l.mortal.lose()
		l.mortal.lost = ended
	}
	l.begin(l.process.Store)
	for _, p := range l.publishers {
		p.reconnect()
	}
}

// visit checks that a new subscriber gets the retained messages that were acknowledged last, or
// later ones [MQTT-3.3.1-5] [MQTT-3.3.1-9].
func (l *life) visit() {
	retained := map[string]int{}
	for _, p := range l.publishers {
		retained[p.topic] = p.retained
	}
	c := connect(l.t, l.process.broker, "visitor")
	c.Subscribe(0, "m/+")
	c.Quiesce()
	got := map[string]int{"m/1": -1, "m/2": -1}
	for _, m := range c.Stashed() {
		if m.Retain {
			got[m.TopicName] = number(l.t, m)
		}
	}
	c.Disconnect()
	l.tell("retained messages: %v, acknowledged: %v", got, retained)
	for topic, least := range retained {
		require.GreaterOrEqual(l.t, got[topic], least, "retained message of %s", topic)
	}
}

// number returns the number that is the payload of a message.
func number(t *testing.T, m *packets.Publish) int {
	t.Helper()
	n, err := strconv.Atoi(string(m.Payload))
	require.NoError(t, err)
	return n
}

// lifeClient is a client with a persistent session in the life of a single node.
type lifeClient struct {
	*life
	id      string
	version packets.Version
	conn    *mqtttest.Client // nil while it is away
	kept    bool             // the broker has acknowledged something that its session contains
}

// open connects. The broker must still have the session [MQTT-3.1.2-5].
func (c *lifeClient) open(p *packets.Connect) {
	c.conn = dial(c.t, c.process.broker, c.version)
	ack := c.conn.Connect(p)
	c.tell("%s connects", c.id)
	if c.kept {
		require.True(c.t, ack.SessionPresent, "session of %s", c.id)
	}
	c.conn.Manual = true
}

// lose ends the connection without a DISCONNECT.
func (c *lifeClient) lose() {
	if c.conn != nil {
		c.tell("%s loses its connection", c.id)
		c.conn.Close()
		c.conn = nil
	}
}

func (c *lifeClient) send(p packets.Packet) {
	c.tell("%s sends %s", c.id, brief(p))
	_ = c.conn.TrySend(encoded(c.t, c.version, p)) // receive notices the end of the connection
}

// each calls fn for the packets that arrive within a moment.
func (c *lifeClient) each(fn func(packets.Packet)) {
	for c.conn != nil {
		c.conn.Timeout = time.Duration(c.rand.IntN(300)+1) * time.Microsecond
		p, err := c.conn.TryNext()
		if err != nil {
			c.tell("%s: %v", c.id, err)
			c.lose()
			return
		}
		if p == nil {
			c.conn.Timeout = 5 * time.Second
			return
		}
		c.tell("%s gets %s", c.id, brief(p))
		fn(p)
	}
}

// brief describes a packet in the trace.
func brief(p packets.Packet) string {
	switch p := p.(type) {
	case *packets.Publish:
		return fmt.Sprintf("PUBLISH %d to %s: %s, QoS %d, DUP %t, RETAIN %t", p.PacketID,
			p.TopicName, p.Payload, p.QoS, p.Dup, p.Retain)
	case *packets.PubAck:
		return fmt.Sprintf("PUBACK %d: %v", p.PacketID, p.ReasonCode)
	case *packets.PubRec:
		return fmt.Sprintf("PUBREC %d: %v", p.PacketID, p.ReasonCode)
	case *packets.PubRel:
		return fmt.Sprintf("PUBREL %d: %v", p.PacketID, p.ReasonCode)
	case *packets.PubComp:
		return fmt.Sprintf("PUBCOMP %d: %v", p.PacketID, p.ReasonCode)
	}
	return p.Type().String()
}

// publisher publishes numbers to a topic of its own, all with the same QoS.
type publisher struct {
	lifeClient
	qos      packets.QoS
	topic    string
	inFlight []*exchange
	lastID   uint16
	next     int          // number of the next message
	refused  map[int]bool // by a reason code
	retained int          // number of the last acknowledged message with RETAIN
}

// exchange is a message that is not yet acknowledged.
type exchange struct {
	message  packets.Publish
	number   int
	received bool // there was a PUBREC
}

func newPublisher(l *life, qos packets.QoS) *publisher {
	versions := []packets.Version{packets.V311, packets.V5}
	p := &publisher{
		lifeClient: lifeClient{
			life: l, id: fmt.Sprint("pub", qos), version: versions[l.rand.IntN(2)],
		},
		qos: qos, topic: fmt.Sprint("m/", qos), refused: map[int]bool{}, retained: -1,
	}
	p.reconnect()
	return p
}

// reconnect resumes the session, and sends again what was not acknowledged [MQTT-4.4.0-1].
func (p *publisher) reconnect() {
	p.lose()
	c := &packets.Connect{ClientID: p.id}
	if p.version == packets.V5 {
		c = persistent(p.id, false)
	}
	p.open(c)
	for _, x := range p.inFlight {
		x.message.Dup = true
		p.proceed(x)
	}
}

// proceed sends the PUBLISH or the PUBREL of an exchange.
func (p *publisher) proceed(x *exchange) {
	if x.received {
		p.send(&packets.PubRel{PacketID: x.message.PacketID})
	} else {
		p.send(&x.message)
	}
}

// publishSome publishes until up to five messages are in flight. Packet identifiers are soon used
// again.
func (p *publisher) publishSome() {
	for len(p.inFlight) < 5 && p.rand.IntN(3) > 0 {
		for {
			p.lastID = p.lastID%7 + 1
			if p.find(p.lastID) == nil {
				break
			}
		}
		x := &exchange{number: p.next, message: packets.Publish{
			QoS: p.qos, Retain: p.rand.IntN(2) == 0, PacketID: p.lastID,
			TopicName: p.topic, Payload: []byte(strconv.Itoa(p.next)),
		}}
		p.next++
		p.inFlight = append(p.inFlight, x)
		p.proceed(x)
	}
}

func (p *publisher) find(id uint16) *exchange {
	for _, x := range p.inFlight {
		if x.message.PacketID == id {
			return x
		}
	}
	return nil
}

// receive handles acknowledgements. If the broker has ended the connection, the client connects
// again.
func (p *publisher) receive() {
	p.each(func(packet packets.Packet) {
		switch a := packet.(type) {
		case *packets.PubAck:
			p.acknowledged(a.PacketID, a.ReasonCode)
			p.end(a.PacketID)
		case *packets.PubRec:
			p.acknowledged(a.PacketID, a.ReasonCode)
			if a.ReasonCode.IsError() {
				p.end(a.PacketID)
			} else if x := p.find(a.PacketID); x != nil {
				x.received = true
				p.kept = true
				p.proceed(x)
			}
		case *packets.PubComp:
			p.end(a.PacketID)
		}
	})
	if p.conn == nil {
		p.reconnect()
	}
}

func (p *publisher) acknowledged(id uint16, code packets.ReasonCode) {
	x := p.find(id)
	require.NotNil(p.t, x, "%s gets an acknowledgement of %d", p.id, id)
	if code.IsError() {
		p.refused[x.number] = true
	} else if x.message.Retain {
		p.retained = max(p.retained, x.number)
	}
}

func (p *publisher) end(id uint16) {
	p.inFlight = slices.DeleteFunc(p.inFlight, func(x *exchange) bool {
		return x.message.PacketID == id
	})
}

// subscriber has a persistent session, and acknowledges what it gets.
type subscriber struct {
	lifeClient
	had        *receipts
	unreleased map[uint16]string // QoS 2 messages before their PUBREL, by packet identifier
}

func newSubscriber(l *life, id string, had *receipts, filters ...string) *subscriber {
	s := &subscriber{
		lifeClient: lifeClient{life: l, id: id, version: packets.V5},
		had:        had, unreleased: map[uint16]string{},
	}
	s.connect(0)
	s.conn.Subscribe(2, filters...)
	s.kept = true
	return s
}

// connect resumes the session. A Receive Maximum of 0 stands for the default.
func (s *subscriber) connect(receiveMaximum uint16) {
	p := persistent(s.id, false)
	if receiveMaximum > 0 {
		p.Properties.ReceiveMaximum = packets.Some(receiveMaximum)
	}
	s.open(p)
}

// receive takes and acknowledges messages.
func (s *subscriber) receive() {
	s.each(func(packet packets.Packet) {
		switch p := packet.(type) {
		case *packets.Publish:
			if !s.isRepeated(p) {
				s.had.add(p.TopicName, number(s.t, p))
			}
			if p.QoS == 1 {
				s.send(&packets.PubAck{PacketID: p.PacketID})
			} else {
				s.send(&packets.PubRec{PacketID: p.PacketID})
			}
		case *packets.PubRel:
			delete(s.unreleased, p.PacketID)
			s.send(&packets.PubComp{PacketID: p.PacketID})
		}
	})
}

// isRepeated reports whether a QoS 2 message comes again before its PUBREL. Until then, no other
// message may have its packet identifier, because a client would ignore it [MQTT-4.3.3-10].
func (s *subscriber) isRepeated(p *packets.Publish) bool {
	if p.QoS < 2 {
		return false
	}
	message := fmt.Sprintf("%s %s", p.TopicName, p.Payload)
	before, repeated := s.unreleased[p.PacketID]
	s.unreleased[p.PacketID] = message
	if repeated {
		require.Equal(s.t, before, message, "%s: packet identifier %d", s.id, p.PacketID)
	}
	return repeated
}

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
func (r *receipts) check(l *life, who string, p *publisher) {
	had := r.byTopic[p.topic]
	count := r.count(p.topic)
	for n := range p.next {
		if !p.refused[n] {
			require.NotZero(l.t, count[n], "%s: message %d of %s is lost: %v", who, n, p.topic, had)
		}
		if p.qos == 2 {
			require.LessOrEqual(l.t, count[n], 1, "%s: message %d of %s: %v", who, n, p.topic, had)
		}
	}
	if r.shared {
		return // its members get messages independently of each other
	}
	last := -1
	seen := map[int]bool{}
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
	p := persistent(m.id, false)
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
// delay [MQTT-3.1.3-9]. After a restart, the delay may start again.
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
		if m.stored && (knows || !returns || m.delay == 0) {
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
