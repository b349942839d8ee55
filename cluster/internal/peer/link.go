package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

const (
	frameBytes    = 256 << 10 // a frame gets more batches until it has this size
	frameBatches  = 4096
	inFlightBytes = 64 << 20 // sent and not acknowledged; a single batch may be larger
	helloTimeout  = 5 * time.Second
	backoffMin    = 50 * time.Millisecond
	backoffMax    = time.Second
	// logUnreachableAfter is how long a node that is up cannot be reached before that is logged.
	logUnreachableAfter = 10 * time.Second
)

// link is the sending end of the ordered stream to a node.
type link struct {
	remote *remote
	number uint64
	ctx    context.Context // ends when the node is lost, with the reason as its cause
	wake   chan struct{}   // capacity 1
	// unreachableTimer runs while there is no stream. Only the goroutine of run uses it.
	unreachableTimer *time.Timer

	mu       sync.Mutex
	ended    bool
	last     uint64 // sequence number of the last batch
	items    []item // batches that are not acknowledged, in order
	sent     int    // items[:sent] were sent
	inFlight int    // size of items[:sent] in bytes
}

type item struct {
	seq   uint64
	batch []byte
	done  func(error)
}

func newLink(ctx context.Context, r *remote, number uint64) *link {
	return &link{remote: r, number: number, ctx: ctx, wake: make(chan struct{}, 1)}
}

// push queues a batch. It returns false if the link has ended.
func (l *link) push(batch []byte, done func(error)) bool {
	l.mu.Lock()
	if l.ended {
		l.mu.Unlock()
		return false
	}
	l.last++
	l.items = append(l.items, item{l.last, batch, done})
	l.mu.Unlock()
	l.notify()
	return true
}

func (l *link) notify() { syncx.Notify(l.wake) }

// run keeps a stream open until the node is lost, and then fails the remaining batches.
func (l *link) run() {
	l.unreachableTimer = time.AfterFunc(logUnreachableAfter, l.logUnreachable)
	defer l.unreachableTimer.Stop()
	pause := backoffMin
	for l.ctx.Err() == nil {
		began, err := l.stream()
		if l.ctx.Err() != nil {
			break
		}
		if began {
			pause = backoffMin
			l.unreachableTimer.Reset(logUnreachableAfter)
		}
		l.remote.mesh.cfg.Logger.Debug("link interrupted", "node", l.remote.name, "error", err)
		syncx.Sleep(l.ctx, pause)
		pause = min(2*pause, backoffMax)
	}
	var fail func()
	l.mu.Lock()
	l.ended = true
	rest := make([]failure, len(l.items))
	for i, it := range l.items {
		rest[i] = failure{it.done, context.Cause(l.ctx)}
	}
	l.items = nil
	// Batches that are forwarded from now on fail after these.
	l.remote.failures.add(func(run func()) bool { fail = run; return true }, rest...)
	l.mu.Unlock()
	if fail != nil {
		fail()
	}
}

// logUnreachable logs that the other node is up, but cannot be reached from here.
func (l *link) logUnreachable() {
	l.remote.mu.Lock()
	addr := l.remote.addr
	l.remote.mu.Unlock()
	l.remote.mesh.cfg.Logger.Warn("cannot reach the PeerPort of another node, and messages for its clients wait; open the port in the firewalls between the nodes",
		"node", l.remote.name, "addr", addr)
}

// stream sends on one stream until that breaks. began reports whether the other node has answered
// the Hello.
func (l *link) stream() (began bool, err error) {
	client, err := l.remote.dataClient()
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancel(l.ctx)
	defer cancel()
	s, err := client.Link(ctx, grpc.WaitForReady(true))
	if err != nil {
		return false, err
	}
	if err := l.hello(s, cancel); err != nil {
		return false, err
	}
	l.unreachableTimer.Stop()
	acksDone := make(chan error, 1)
	go func() {
		acksDone <- l.readAcks(s)
		cancel()
	}()
	err = l.sendFrames(ctx, s)
	cancel()
	return true, errors.Join(err, <-acksDone)
}

// hello sends the name of the sequence, and continues after the last batch that the other node has.
func (l *link) hello(s grpc.BidiStreamingClient[peerpb.Frame, peerpb.Ack],
	cancel context.CancelFunc,
) error {
	timeout := time.AfterFunc(helloTimeout, cancel)
	defer timeout.Stop()
	l.mu.Lock()
	first := l.last + 1
	if len(l.items) > 0 {
		first = l.items[0].seq
	}
	l.mu.Unlock()
	cfg := &l.remote.mesh.cfg
	err := s.Send(&peerpb.Frame{Hello: &peerpb.Hello{
		Version: uint32(cfg.Levels.Newest), From: cfg.Self, To: l.remote.name, Boot: cfg.Boot,
		Link: l.number, First: first,
	}})
	if err != nil {
		return fmt.Errorf("saying hello: %w", err)
	}
	ack, err := s.Recv()
	if err != nil {
		return fmt.Errorf("waiting for the answer to hello: %w", err)
	}
	if !cfg.Levels.Supports(int(ack.Version)) {
		return fmt.Errorf("node %s speaks level %d of the link protocol, this node %s",
			l.remote.name, ack.Version, cfg.Levels)
	}
	return l.resume(ack.Received)
}

// resume sets the position after the last batch that the receiver has.
func (l *link) resume(received uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if received > l.last {
		return fmt.Errorf("node %s has batch %d, which was never sent", l.remote.name, received)
	}
	sent := l.after(received)
	l.sent = sent
	l.inFlight = 0
	for _, it := range l.items[:sent] {
		l.inFlight += len(it.batch)
	}
	l.notify()
	return nil
}

// after returns the position of the first item behind a batch. The caller holds l.mu.
func (l *link) after(seq uint64) int {
	at, _ := slices.BinarySearchFunc(l.items, seq+1, func(it item, seq uint64) int {
		return cmp.Compare(it.seq, seq)
	})
	return at
}

func (l *link) sendFrames(ctx context.Context,
	s grpc.BidiStreamingClient[peerpb.Frame, peerpb.Ack],
) error {
	frame := &peerpb.Frame{}
	for {
		select {
		case <-l.wake:
		case <-ctx.Done():
			return nil
		}
		runtime.Gosched() // others may have batches for the same frame
		for l.fill(frame) {
			if err := s.Send(frame); err != nil {
				return err
			}
		}
	}
}

// fill adds the next batches to the frame. It returns false if there are none, or if too much is
// not acknowledged.
func (l *link) fill(f *peerpb.Frame) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(f.Batches) // they were sent, and may be large
	f.Batches = f.Batches[:0]
	size := 0
	for l.sent < len(l.items) && len(f.Batches) < frameBatches {
		it := &l.items[l.sent]
		b := it.batch
		switch {
		case l.inFlight > 0 && l.inFlight+len(b) > inFlightBytes:
			return len(f.Batches) > 0
		case len(f.Batches) == 0:
			f.First = it.seq
		case size+len(b) > frameBytes || it.seq != f.First+uint64(len(f.Batches)):
			return true
		}
		f.Batches = append(f.Batches, b)
		size += len(b)
		l.inFlight += len(b)
		l.sent++
	}
	return len(f.Batches) > 0
}

func (l *link) readAcks(s grpc.BidiStreamingClient[peerpb.Frame, peerpb.Ack]) error {
	for {
		ack, err := s.Recv()
		if err != nil {
			return err
		}
		var outcomes map[uint64]error
		for _, r := range ack.Refused {
			if outcomes == nil {
				outcomes = make(map[uint64]error)
			}
			outcomes[r.Sequence] = fmt.Errorf("node %s did not accept the batch: %s", l.remote.name,
				r.Reason)
		}
		for _, h := range ack.Held {
			if outcomes == nil {
				outcomes = make(map[uint64]error)
			}
			outcomes[h.Sequence] = &shoal.HeldBack{For: time.Duration(min(h.Milliseconds,
				maxHeldMillis)) * time.Millisecond}
		}
		items, err := l.acknowledge(ack)
		if err != nil {
			return err
		}
		for _, it := range items {
			it.done(outcomes[it.seq])
		}
	}
}

// acknowledge removes the finished batches from the queue, and returns them in order.
func (l *link) acknowledge(ack *peerpb.Ack) ([]item, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		return nil, nil
	}
	n := l.after(max(ack.Accepted, ack.Through))
	if n > l.sent || ack.Accepted > l.last {
		return nil, fmt.Errorf("node %s acknowledged batches up to %d and %d, which were never sent",
			l.remote.name, ack.Accepted, ack.Through)
	}
	items := l.items[:n:n]
	rest := n
	if len(ack.Pending) > 0 {
		items, rest = l.keepPending(n, ack.Pending)
	}
	for _, it := range items {
		l.inFlight -= len(it.batch)
	}
	// The next growth of the slice releases the front of the array. An empty queue starts with a
	// new one.
	l.items = l.items[rest:]
	if len(l.items) == 0 {
		l.items = nil
	}
	l.sent -= len(items)
	if l.sent < len(l.items) { // it may have waited for inFlightBytes
		l.notify()
	}
	return items, nil
}

// keepPending returns those of the first n items that are not pending, and moves the pending ones
// to the end of these n, where they start at rest. The caller holds l.mu.
func (l *link) keepPending(n int, pending []uint64) (finished []item, rest int) {
	rest = n
	for i := n - 1; i >= 0; i-- {
		it := l.items[i]
		if _, found := slices.BinarySearch(pending, it.seq); found {
			rest--
			l.items[rest] = it
		} else {
			finished = append(finished, it)
		}
	}
	slices.Reverse(finished)
	return finished, rest
}

// failures reports to the callers of Forward that their batches could not be sent, because the node
// is lost or has never been there. It does this in the order of the calls and on one goroutine at a
// time, so that the callers can send the messages elsewhere in the same order.
type failures struct {
	mu   sync.Mutex
	list []failure
	busy bool
}

type failure struct {
	done func(error)
	err  error
}

// add queues failures. If no goroutine is reporting, add calls start with the function that does.
// start must run it later or on another goroutine. If start returns false, add queues nothing and
// returns false too.
func (f *failures) add(start func(run func()) bool, list ...failure) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.busy && !start(f.run) {
		return false
	}
	f.busy = true
	f.list = append(f.list, list...)
	return true
}

func (f *failures) run() {
	for {
		f.mu.Lock()
		list := f.list
		f.list = nil
		f.busy = len(list) > 0
		f.mu.Unlock()
		if len(list) == 0 {
			return
		}
		for _, it := range list {
			it.done(it.err)
		}
	}
}
