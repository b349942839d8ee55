package brokertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// TestRandomLifeOfASingleNode checks what clients can rely on with a single broker and its store,
// whatever happens: the process is killed or stopped, the store fails, and clients lose their
// connections. The clients are in singlerandomclients_test.go, the rules in receipts.check and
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
			t.Fatalf("again: CHAOS_SEED=%d go test ./internal/brokertest -run '^%s$' "+
				"-count=100 -failfast", seed, t.Name())
		}
	}
	if text := os.Getenv("CHAOS_SEED"); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		require.NoError(t, err, "CHAOS_SEED")
		try(seed)
		return
	}
	began, lasts, least := time.Now(), time.Duration(0), longtest.Or[uint64](t, 30, 150)
	first := longtest.Or(t, 0, uint64(began.UnixMicro())) // the quick tests always have the same seeds
	if text := os.Getenv("CHAOS_TIME"); text != "" {
		var err error
		lasts, err = time.ParseDuration(text)
		require.NoError(t, err, "CHAOS_TIME")
		first, least = uint64(began.UnixMicro()), 1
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
		l.failed, l.process.failed = true, true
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
