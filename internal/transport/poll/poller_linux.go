package poll

import (
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	// share is how much queued work there must be for each active worker before another one joins.
	// For less, waking a thread costs more than it saves.
	share = 250 * time.Microsecond
	// yieldAfter is how long busy workers keep the other goroutines of the program waiting.
	yieldAfter = 500 * time.Microsecond
	// stuckAfter is how often the watchdog looks at the workers, and the age of the turns that it
	// detaches.
	stuckAfter = 10 * time.Millisecond
	// mostSpare limits the spare workers. Each CONNECT that waits for a cluster detaches a worker,
	// and a new goroutine in its place would have to grow its stack again.
	mostSpare = 128
	// spareFor is how long the spare workers may outnumber the processors.
	spareFor = 5 * time.Second
)

// Poller waits for sockets and runs their turns.
//
// A worker is a goroutine in one of four roles. It is active while it runs turns from the queue,
// and at most one polls. A detached worker finishes its turn while the others go on, and a spare
// one waits until it is needed. Until Close, some worker is always active or polls.
type Poller struct {
	epoll   epoll
	began   time.Time // times are durations since then
	most    int       // active workers
	workers sync.WaitGroup
	needed  chan bool // wakes a spare worker, or with false ends it; closed by Close

	mu      sync.Mutex
	sockets []*socket // by file descriptor
	queue   queue
	wheel   wheel
	// untilPoll is the number of turns before the next poll, so that sockets that always have more
	// to read do not keep the others out of the queue.
	untilPoll     int
	active, spare int
	polling       bool
	serving       []*worker     // the active workers that are in a turn
	turnTime      time.Duration // moving average
	yieldedAt     time.Duration
	watchdog      *time.Timer
	watching      bool // the watchdog's timer is set
	served        bool // a turn has begun since the watchdog has looked
	surplus       *time.Timer
	hasSurplus    bool // that timer is set
	closed        bool
}

type worker struct {
	since    time.Duration // the beginning of its turn
	detached bool
}

// New starts a Poller.
func New() (*Poller, error) {
	p := &Poller{began: time.Now(), most: runtime.GOMAXPROCS(0)}
	if err := p.epoll.open(); err != nil {
		return nil, err
	}
	p.needed = make(chan bool, mostSpare)
	p.watchdog = stoppedTimer(p.watch)
	p.surplus = stoppedTimer(p.endSurplus)
	p.wheel.timer = stoppedTimer(p.expire)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addWorker()
	return p, nil
}

func stoppedTimer(f func()) *time.Timer {
	t := time.AfterFunc(time.Hour, f)
	t.Stop()
	return t
}

// Close stops the Poller and waits for its workers. The caller has closed all connections. It is
// called once.
func (p *Poller) Close() {
	p.mu.Lock()
	p.closed = true
	p.watchdog.Stop()
	p.surplus.Stop()
	p.wheel.timer.Stop()
	close(p.needed)
	p.mu.Unlock()
	p.epoll.ring()
	p.workers.Wait()
	p.epoll.close()
}

func (p *Poller) now() time.Duration { return time.Since(p.began) }

// addWorker adds an active worker. The caller holds p.mu.
func (p *Poller) addWorker() {
	if p.closed {
		return
	}
	p.active++
	if p.spare > 0 {
		p.spare--
		p.needed <- true // has room for all spare workers
		return
	}
	p.workers.Go(p.work)
}

// work is the goroutine of a worker.
func (p *Poller) work() {
	var w worker
	for p.serve(&w) {
		if !<-p.needed {
			return
		}
	}
}

// serve runs turns and polls until the worker is not needed. It returns true if the worker is a
// spare one then.
func (p *Poller) serve(w *worker) (spare bool) {
	now := p.now()
	p.mu.Lock()
	for !p.closed && p.active <= p.most {
		if !p.polling && (p.untilPoll <= 0 || p.queue.n == 0) {
			now = p.poll(now)
		} else if p.queue.n > 0 {
			now = p.runTurn(w, now)
		} else {
			break
		}
	}
	p.active--
	spare = p.spare+len(p.needed) < mostSpare
	if spare {
		p.spare++
	}
	if p.spare > p.most && !p.hasSurplus && !p.closed {
		p.hasSurplus = true
		p.surplus.Reset(spareFor)
	}
	p.mu.Unlock()
	return spare
}

// endSurplus ends the spare workers that a burst has left, so that their stacks are freed.
func (p *Poller) endSurplus() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hasSurplus = false
	for ; p.spare > p.most && !p.closed; p.spare-- {
		p.needed <- false
	}
}

// poll queues the sockets that are ready, and waits for some if the queue is empty. It releases
// p.mu meanwhile, and returns the time.
func (p *Poller) poll(now time.Duration) time.Duration {
	idle := p.queue.n == 0
	yield := now-p.yieldedAt >= yieldAfter
	p.polling = true
	p.active--
	p.mu.Unlock()
	var events []syscall.EpollEvent
	var slept bool
	if idle || yield {
		events, slept = p.epoll.wait(yield)
	} else {
		events = p.epoll.ready()
	}
	now = p.now()
	p.mu.Lock()
	p.polling = false
	p.active++
	if slept {
		p.yieldedAt = now
	}
	for _, e := range events {
		// The descriptor may belong to another socket by now, which then gets a needless turn.
		if int(e.Fd) < len(p.sockets) && p.sockets[e.Fd] != nil {
			p.sockets[e.Fd].happened(e.Events)
		}
	}
	p.untilPoll = p.queue.n
	return now
}

// runTurn runs the first turn of the queue. It releases p.mu meanwhile, and returns the time.
func (p *Poller) runTurn(w *worker, now time.Duration) time.Duration {
	t := p.queue.pop()
	p.untilPoll--
	if p.active < p.most && time.Duration(p.queue.n)*p.turnTime > time.Duration(p.active)*share {
		p.addWorker()
	}
	w.since = now
	p.serving = append(p.serving, w)
	p.served = true
	if !p.watching {
		p.watching = true
		p.watchdog.Reset(stuckAfter)
	}
	if t.socket != nil {
		t.socket.beginTurn(w)
	}
	p.mu.Unlock()
	again := t.handler.Ready()
	now = p.now()
	p.mu.Lock()
	if w.detached {
		w.detached = false
		p.active++
	} else {
		p.stopServing(w)
		p.turnTime += (min(now-w.since, 2*share) - p.turnTime) / 8
	}
	if t.socket != nil {
		t.socket.endTurn(again)
	}
	return now
}

func (p *Poller) stopServing(w *worker) {
	i := slices.Index(p.serving, w)
	p.serving = slices.Delete(p.serving, i, i+1)
}

// detach lets the other workers go on without w, which is in a turn. The caller holds p.mu.
func (p *Poller) detach(w *worker) {
	if w.detached {
		return
	}
	w.detached = true
	p.stopServing(w)
	p.active--
	if p.queue.n > 0 || !p.polling {
		p.ensureActive()
	}
}

// ensureActive is called after a goroutine other than an active worker has queued a turn. The
// caller holds p.mu.
func (p *Poller) ensureActive() {
	if p.active == 0 {
		p.addWorker()
	}
}

// watch is the watchdog. It runs only as long as there are turns.
func (p *Poller) watch() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	for i := len(p.serving) - 1; i >= 0; i-- {
		if w := p.serving[i]; now-w.since >= stuckAfter {
			p.detach(w)
		}
	}
	p.watching = !p.closed && (p.served || len(p.serving) > 0)
	if p.watching {
		p.watchdog.Reset(stuckAfter)
	}
	p.served = false
}

// expire gives a turn to the sockets whose read deadline has passed.
func (p *Poller) expire() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	p.wheel.advance(p.now(), (*socket).wake)
	if p.queue.n > 0 {
		p.ensureActive()
	}
}

// turn is an element of the queue. socket is nil for a call of Conn.Later.
type turn struct {
	socket  *socket
	handler Handler
}

// queue is a ring of turns. It has at most one for each socket, besides those of Conn.Later.
type queue struct {
	ring    []turn // a power of two long
	head, n int
}

func (q *queue) push(t turn) {
	if q.n == len(q.ring) {
		grown := make([]turn, max(64, 2*q.n))
		copy(grown[copy(grown, q.ring[q.head:]):], q.ring[:q.head])
		q.ring = grown
		q.head = 0
	}
	q.ring[(q.head+q.n)&(len(q.ring)-1)] = t
	q.n++
}

func (q *queue) pop() (t turn) {
	t = q.ring[q.head]
	q.ring[q.head] = turn{}
	q.head = (q.head + 1) & (len(q.ring) - 1)
	q.n--
	return t
}
