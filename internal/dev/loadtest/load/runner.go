//go:build linux

package load

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"time"

	"github.com/shoalmq/shoal/internal/dev/loadtest/evloop"
	"github.com/shoalmq/shoal/internal/dev/loadtest/hist"
	"github.com/shoalmq/shoal/internal/dev/loadtest/procstat"
	"github.com/shoalmq/shoal/internal/testkit/wire"
)

// stallTime is how long publishers may make no progress before a phase fails.
const stallTime = 10 * time.Second

var errTimeout = errors.New("the run's --timeout has passed")

// runner is the state of one run. Everything happens on one thread.
type runner struct {
	cfg  Config
	ctx  context.Context
	loop *evloop.Loop
	tls  *tls.Config // nil without TLS
	id   string
	end  int64 // the run's deadline

	all        []*client
	clients    int
	publishers []*publisher
	subs       []*subscriber
	pingAt     int // next client to ping
	pingTime   int64

	// Connecting.
	greeting  int // handshakes in progress
	ok        int
	failed    int
	lastGreet int64
	greetings hist.Hist // dial to CONNACK
	tolerant  bool      // failed connections are counted, not fatal
	absent    bool      // clients disconnect after their SUBACK, which ends their handshake

	// Buffers of the tunnels.
	decrypted        [64 << 10]byte
	framed, unframed []byte

	// Publishing.
	phase      byte
	eager      []*publisher // can send now
	spare      []*publisher
	scheduled  bool
	begin      int64   // start of the schedule
	gap        float64 // nanoseconds between messages
	sched      uint64  // messages that have become due
	schedEnd   uint64
	fan        int       // deliveries expected per message
	shared     []tracker // by publisher, when subscribers share the messages
	unordered  bool
	reached    int // publisher-subscriber pairs that have seen a message
	scratch    []byte
	largeBuf   []byte // see continueLarge
	acks       []byte
	topicBuf   []byte
	filterBuf  []string
	message    wire.Publish
	quota      uint64 // messages that the phase will send
	sent       uint64
	acked      uint64
	delivered  uint64
	dup        uint64
	misordered uint64
	resent     uint64
	stale      uint64
	corrupt    uint64
	unexpected uint64
	refused    uint64
	strayAcks  uint64
	pongs      int
	firstSend  int64
	lastSend   int64
	lastAck    int64

	firstDelivery int64
	lastDelivery  int64
	latency       hist.Hist

	// Subscribing.
	subacks     int
	subRefused  int
	lastSuback  int64
	subLatency  hist.Hist
	disconnects int
	reason      error // of the first lost connection

	usage usage
	err   error
}

func newRunner(ctx context.Context, cfg Config) (*runner, error) {
	for _, pid := range cfg.PIDs {
		if _, err := procstat.CPU(pid); err != nil {
			return nil, fmt.Errorf("--pid %d: %w", pid, err)
		}
	}
	tlsConfig, err := cfg.tlsConfig()
	if err != nil {
		return nil, err
	}
	loop, err := evloop.New()
	if err != nil {
		return nil, err
	}
	r := &runner{
		cfg: cfg, ctx: ctx, loop: loop, tls: tlsConfig, end: int64(cfg.Timeout),
		id: fmt.Sprintf("ml%04x", rand.Uint32()&0xFFFF), pingTime: loop.Tick(),
	}
	r.usage.pids = cfg.PIDs
	return r, nil
}

// run gives a scenario its own thread.
func run(ctx context.Context, cfg Config, f func(r *runner) error) (*runner, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	r, err := newRunner(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer r.loop.Close()
	defer r.usage.watch()()
	err = f(r)
	for _, c := range r.all {
		c.leave()
	}
	if err == nil {
		err = r.err
	}
	return r, err
}

// until runs the loop until cond holds, d has passed, or the run must end. It
// reports whether cond holds.
func (r *runner) until(d time.Duration, cond func() bool) bool {
	deadline := int64(math.MaxInt64)
	if d > 0 {
		deadline = r.loop.Tick() + int64(d)
	}
	for r.err == nil {
		if cond() {
			return true
		}
		if r.loop.Now >= deadline {
			return false
		}
		wait := min(10*time.Millisecond, time.Duration(deadline-r.loop.Now))
		if len(r.eager) > 0 {
			wait = 0
		} else if r.scheduled && r.sched < r.schedEnd {
			wait = min(wait, time.Duration(r.dueAt(r.sched)-r.loop.Now))
		}
		if err := r.loop.Wait(wait); err != nil {
			r.err = err
			return false
		}
		if r.scheduled {
			r.advance()
		}
		r.pump()
		r.housekeeping()
	}
	return false
}

func (r *runner) housekeeping() {
	switch {
	case r.loop.Now > r.end:
		r.err = errTimeout
	case r.ctx.Err() != nil:
		r.err = r.ctx.Err()
	}
	if r.cfg.KeepAlive == 0 || len(r.all) == 0 {
		return
	}
	// Ping everyone once in half the keep-alive time, evenly spread.
	gap := int64(r.cfg.KeepAlive) * int64(time.Second) / 2 / int64(len(r.all))
	if r.pingTime == 0 || r.loop.Now-r.pingTime > int64(time.Second) {
		r.pingTime = max(r.pingTime, r.loop.Now-int64(time.Second))
	}
	for r.pingTime+gap <= r.loop.Now {
		r.pingTime += gap
		r.all[r.pingAt%len(r.all)].ping()
		r.pingAt++
	}
}

// pump lets every publisher that can send do so once.
func (r *runner) pump() {
	if len(r.eager) == 0 {
		return
	}
	list := r.eager
	r.eager = r.spare[:0]
	for _, p := range list {
		if p.pump() {
			r.eager = append(r.eager, p)
		} else {
			p.queued = false
		}
	}
	r.spare = list[:0]
}

// dueAt is when the n-th message of a fixed-rate schedule must be sent. Messages
// go to the publishers in turn.
func (r *runner) dueAt(n uint64) int64 { return r.begin + int64(float64(n)*r.gap) }

func (r *runner) intended(p *publisher, seq uint32) int64 {
	return r.dueAt(uint64(seq)*uint64(len(r.publishers)) + uint64(p.number))
}

func (r *runner) advance() {
	for r.sched < r.schedEnd && r.dueAt(r.sched) <= r.loop.Now {
		p := r.publishers[r.sched%uint64(len(r.publishers))]
		p.due++
		p.wake()
		r.sched++
	}
}

// connect opens the connections of all clients in list.
func (r *runner) connect(list []*client) error {
	next := 0
	began := r.loop.Tick()
	window := max(1, r.cfg.Concurrency)
	tried := func() int { return r.ok + r.failed }
	target := tried() + len(list)
	quiet := began
	before := tried()
	r.until(0, func() bool {
		if tried() != before {
			before = tried()
			quiet = r.loop.Now
		}
		if r.loop.Now-quiet > int64(stallTime) {
			r.err = fmt.Errorf("no handshake finished in %v: %d of %d clients connected",
				stallTime, r.ok, target)
		}
		for next < len(list) && r.greeting < window {
			if rate := r.cfg.ConnectRate; rate > 0 &&
				float64(next) > rate*float64(r.loop.Now-began)/1e9 {
				break
			}
			c := list[next]
			next++
			if err := c.dial(); err != nil {
				r.lost(c, dialling, err)
				r.greeting++ // lost took one off
				continue
			}
			r.greeting++
		}
		return tried() >= target
	})
	return r.err
}

func (r *runner) connected(c *client) {
	r.ok++
	if !r.absent {
		r.greeting--
	}
	r.lastGreet = r.loop.Now
	r.greetings.Record(r.loop.Now - c.began)
	if r.cfg.Subscribe {
		if s, ok := c.role.(*subscriber); ok {
			s.subscribe()
		}
	}
}

// lost notes that a connection has gone although it should not have.
func (r *runner) lost(c *client, was state, err error) {
	err = fmt.Errorf("client %s (%s): %w", c.id, c.addr, err)
	if r.reason == nil {
		r.reason = err
	}
	if was == ready && !r.absent {
		r.disconnects++
		return
	}
	r.greeting--
	r.failed++
	if !r.tolerant {
		r.err = fmt.Errorf("cannot connect: %w", err)
	}
}

// subscribe subscribes all of list and waits for the answers.
func (r *runner) subscribe(list []*subscriber) error {
	total := 0
	for _, s := range list {
		total += s.total
		s.subscribe()
	}
	quiet := r.loop.Tick()
	before := 0
	r.until(0, func() bool {
		if r.subacks != before {
			before = r.subacks
			quiet = r.loop.Now
		}
		if r.loop.Now-quiet > int64(stallTime) || r.disconnects > 0 {
			r.err = fmt.Errorf("%d of %d subscriptions acknowledged", r.subacks, total)
			if r.reason != nil {
				r.err = fmt.Errorf("%w: %w", r.err, r.reason)
			}
		}
		return r.subacks >= total
	})
	if r.err == nil && r.subRefused > 0 {
		r.err = fmt.Errorf("%d of %d subscriptions refused", r.subRefused, total)
	}
	return r.err
}

func (r *runner) subacked(s *subscriber, pid uint16, codes []byte) {
	for _, c := range codes {
		if c >= 0x80 {
			r.subRefused++
		}
	}
	r.subacks += len(codes)
	r.lastSuback = r.loop.Now
	r.subLatency.Record(r.loop.Now - s.askedAt[int(pid)%len(s.askedAt)])
}

// startPhase forgets what was counted and gives every publisher n messages.
func (r *runner) startPhase(n uint32, scheduled bool) {
	r.phase++
	r.sent = 0
	r.acked = 0
	r.delivered = 0
	r.dup = 0
	r.misordered = 0
	r.resent = 0
	r.refused = 0
	r.corrupt = 0
	r.unexpected = 0
	r.reached = 0
	r.firstSend = 0
	r.lastSend = 0
	r.lastAck = 0
	r.firstDelivery = 0
	r.lastDelivery = 0
	r.latency.Reset()
	for i := range r.shared {
		r.shared[i].reset()
	}
	for _, s := range r.subs {
		s.reset()
	}
	r.quota = uint64(n) * uint64(len(r.publishers))
	r.scheduled = scheduled
	r.sched, r.schedEnd = 0, 0
	for _, p := range r.publishers {
		p.reset(n)
	}
	if scheduled {
		r.gap = 1e9 / r.cfg.Rate
		r.schedEnd = uint64(n) * uint64(len(r.publishers))
		r.begin = r.loop.Tick() + int64(time.Millisecond)
	}
	for _, p := range r.publishers {
		p.wake()
	}
}

// publish runs a phase: n messages per publisher, or as many as fit into d, and
// then the wait for what is still on its way.
func (r *runner) publish(n uint32, d time.Duration) error {
	timed := n == 0
	if timed {
		n = math.MaxUint32
		if r.cfg.Rate > 0 {
			n = uint32(math.Ceil(d.Seconds() * r.cfg.Rate / float64(len(r.publishers))))
			timed = false
		}
	}
	r.startPhase(n, r.cfg.Rate > 0)
	if timed {
		r.until(d, func() bool { return r.disconnects > 0 })
		for _, p := range r.publishers {
			p.limit = p.sent
		}
		r.quota = r.sent
	}
	progress := uint64(0)
	at := r.loop.Now
	r.until(0, func() bool {
		if now := r.sent + r.acked + r.delivered; now != progress {
			progress = now
			at = r.loop.Now
		}
		silent := time.Duration(r.loop.Now - at)
		if silent > time.Second && r.cfg.E2E > 0 { // the missing are lost: go on without them
			for _, p := range r.publishers {
				p.arrived = uint64(p.sent) * uint64(r.fan)
				p.wake()
			}
		}
		if !r.allDone() {
			return silent > stallTime
		}
		return r.delivered >= r.sent*uint64(r.fan) || silent > r.cfg.Drain
	})
	r.scheduled = false
	return r.err
}

// allDone reports whether every publisher has sent everything and been told so.
func (r *runner) allDone() bool {
	if r.disconnects == 0 && (r.sent < r.quota || r.cfg.QoS > 0 && r.acked < r.sent) {
		return false // spares the loop below
	}
	for _, p := range r.publishers {
		if !p.done() {
			return false
		}
	}
	return true
}

// linger waits for messages that should not come.
func (r *runner) linger() {
	r.pause(r.cfg.Linger)
}

// pause runs the loop for d.
func (r *runner) pause(d time.Duration) {
	if d > 0 {
		r.until(d, func() bool { return false })
	}
}

// settle pauses for Config.Settle, and then for up to a minute while the broker's processes are
// busy. A large heap takes seconds to collect, which would otherwise count for the next phase.
func (r *runner) settle() {
	const step, busyShare = 200 * time.Millisecond, 4
	r.pause(r.cfg.Settle - step)
	for left := time.Minute; r.cfg.Settle > 0 && left > 0; left -= step {
		before := r.usage.cpuNow()
		r.pause(step)
		if r.usage.cpuNow()-before < step/busyShare {
			return
		}
	}
}

// probe sends messages until every publisher has reached every subscriber that
// it should, and returns how long that took. In a cluster a SUBACK does not mean
// that the other nodes know.
func (r *runner) probe() (time.Duration, error) {
	const every = 10 * time.Millisecond
	rate := r.cfg.Rate
	r.cfg.Rate = 0
	defer func() { r.cfg.Rate = rate }()
	began := r.loop.Tick()
	r.startPhase(0, false)
	e2e := r.cfg.E2E
	r.cfg.E2E = 0
	defer func() { r.cfg.E2E = e2e }()
	for wait := every; r.reached < r.fan*len(r.publishers); wait += every {
		if r.loop.Now-began > int64(20*time.Second) {
			return 0, fmt.Errorf("messages got through to %d of %d subscribers in %v", r.reached,
				r.fan*len(r.publishers), 20*time.Second)
		}
		for _, p := range r.publishers {
			if p.reached < r.fan {
				p.limit++
				p.wake()
			}
		}
		// The first round may take its time; later ones are for what got lost.
		r.until(min(wait, 250*time.Millisecond),
			func() bool { return r.reached >= r.fan*len(r.publishers) })
		if r.err != nil {
			return 0, r.err
		}
	}
	took := time.Duration(r.loop.Now - began)
	r.until(2*time.Second, r.allDone)
	r.pause(r.cfg.Linger / 10)
	return took, r.err
}
