package backpressure

import (
	"container/heap"
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
)

const (
	// The pause between two polls of a line doubles from minPause to maxPause.
	minPause, maxPause = time.Millisecond, 100 * time.Millisecond
	// attemptTimeout is how long a line waits for the attempt of one publisher, which may be in a
	// slow hook. Up to maxCalled attempts can then be in progress together.
	attemptTimeout = time.Millisecond
	maxCalled      = 256
	// sweepPolls is the number of polls in which a line asks each of its publishers once.
	sweepPolls = 100
	// maxMoves limits how many publishers one poll moves to other lines. Two queues that fill in
	// turn would otherwise pass all their publishers back and forth.
	maxMoves = 64
)

// Publisher is a client, a bridge or the application, with a message that was refused. Its methods
// are called without a lock.
type Publisher interface {
	// Obstacle reports why the message would be refused now, or false if it is worth an attempt.
	Obstacle() (why limits.Cause, isBlocked bool)
	// Call asks for an attempt, and must not block. The attempt ends with Leave, or a Wait method.
	Call()
}

// Place is the place of a Publisher. Its private fields are guarded by Lines.mu.
type Place struct {
	Publisher Publisher

	ticket   uint64 // a lower one has waited longer
	line     *line  // nil unless it waits or is called
	index    int    // in line.places
	isCalled bool
}

// Lines keeps the publishers that wait for space in order, and calls them when there is some.
//
// Publishers that wait for the same reason, such as one full queue, stand in one line. A goroutine
// looks after each line for as long as it has publishers. It asks the oldest publisher whether its
// message would be accepted now, and if so calls it and waits for its attempt before it asks the
// next one. So a line costs the same while it waits whatever its length, and a little free space
// does not wake a whole fleet.
//
// A queue reports free space with Recheck. Disks, tenants and memory do not, so their lines poll:
// often while publishers get through, and less often the longer none does.
//
// The oldest publisher does not always speak for the others. Its message may be larger, or for
// another shard. So each poll also asks a few of the others in turn. Its methods may be called
// concurrently, and with any lock held.
type Lines struct {
	spawn func(func(life context.Context))

	mu      sync.Mutex
	lines   map[limits.Cause]*line
	tickets uint64
	kept    map[string]uint64 // the tickets of StepOut, by name
}

// NewLines returns Lines that start their goroutines with spawn.
func NewLines(spawn func(func(life context.Context))) *Lines {
	return &Lines{spawn: spawn, lines: make(map[limits.Cause]*line), kept: make(map[string]uint64)}
}

// Wait puts a publisher behind all that are waiting. If it was called, some of its messages have
// been accepted.
func (ls *Lines) Wait(p *Place, why limits.Cause) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	p.leave()
	ls.tickets++
	p.ticket = ls.tickets
	ls.join(p, why)
}

// WaitAgain gives a publisher its place back after an attempt that has failed.
func (ls *Lines) WaitAgain(p *Place, why limits.Cause) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.rejoin(p, why, p.ticket)
}

// WaitLast is WaitAgain for a failure that may concern only this publisher, which therefore goes
// behind all others.
func (ls *Lines) WaitLast(p *Place, why limits.Cause) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.tickets++
	ls.rejoin(p, why, ls.tickets)
}

// rejoin ends an attempt that has failed. The caller holds ls.mu.
func (ls *Lines) rejoin(p *Place, why limits.Cause, ticket uint64) {
	if p.line != nil && p.line.cause == why {
		p.line.hasFailed = true
	}
	p.leave()
	p.ticket = ticket
	ls.join(p, why)
}

// Leave removes a publisher that has nothing more to wait for.
func (ls *Lines) Leave(p *Place) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	p.leave()
}

// StepOut is Leave for a publisher whose time is up, and which will probably try again. It keeps
// the ticket under a name. A publisher would otherwise never reach the front of a line that takes
// longer than its timeout.
func (ls *Lines) StepOut(p *Place, name string) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	p.leave()
	if older, ok := ls.kept[name]; !ok || p.ticket < older {
		ls.kept[name] = p.ticket
	}
}

// StepIn is Wait, but takes the ticket that StepOut has kept under a name, if there is one.
func (ls *Lines) StepIn(p *Place, name string, why limits.Cause) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ticket, ok := ls.kept[name]
	if !ok {
		ls.tickets++
		ticket = ls.tickets
	}
	delete(ls.kept, name)
	p.leave()
	p.ticket = ticket
	ls.join(p, why)
}

// Recheck tells the lines of full queues that one of the queues may have space.
func (ls *Lines) Recheck() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range ls.lines {
		if l.isForQueue() {
			syncx.Notify(l.recheck)
		}
	}
}

// Counts returns the number of waiting publishers for each reason.
func (ls *Lines) Counts() map[limits.Cause]int {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	counts := make(map[limits.Cause]int)
	for why, l := range ls.lines {
		if n := len(l.places) + l.called; n > 0 {
			counts[why] = n
		}
	}
	return counts
}

// join adds a publisher with its ticket. The caller holds ls.mu.
func (ls *Lines) join(p *Place, why limits.Cause) {
	l := ls.lines[why]
	if l == nil {
		l = &line{
			all: ls, cause: why, recheck: make(chan struct{}, 1), attempted: make(chan struct{}, 1),
		}
		ls.lines[why] = l
		ls.spawn(l.run)
	}
	p.line = l
	heap.Push(&l.places, p)
}

// leave takes a publisher out of its line, if it is in one. The caller holds Lines.mu.
func (p *Place) leave() {
	switch l := p.line; {
	case l == nil:
	case p.isCalled:
		l.called--
		syncx.Notify(l.attempted)
	default:
		heap.Remove(&l.places, p.index)
	}
	p.line, p.isCalled = nil, false
}

// line has the publishers that wait for one reason.
type line struct {
	all                *Lines
	cause              limits.Cause
	recheck, attempted chan struct{}

	// These are guarded by Lines.mu.
	places    byTicket
	called    int  // publishers that are not in places, because their attempt is in progress
	hasFailed bool // an attempt has failed during this poll
	cursor    int  // the index in places at which the sweep goes on
}

func (l *line) isForQueue() bool { return l.cause.Limit == limits.CauseSystemQueue }

// run polls until the line is empty. The first poll comes soon, because space may have been freed
// between the refusal of the first publisher and its Wait.
func (l *line) run(life context.Context) {
	timer := time.NewTimer(minPause)
	defer timer.Stop()
	for pause := minPause; ; timer.Reset(pause) {
		sweeps := false
		select {
		case <-timer.C:
			sweeps = pause == maxPause
		case <-l.recheck:
		case <-life.Done():
			return
		}
		if l.endIfEmpty() {
			return
		}
		switch hasServed := l.poll(sweeps); {
		case l.isForQueue():
			// In a cluster, frequent polls would give the space to the publishers on the queue's
			// node before the other nodes hear of it.
			pause = maxPause
		case hasServed:
			pause = minPause
		default:
			pause = min(2*pause, maxPause)
		}
	}
}

func (l *line) endIfEmpty() bool {
	l.all.mu.Lock()
	defer l.all.mu.Unlock()
	if len(l.places) > 0 || l.called > 0 {
		return false
	}
	delete(l.all.lines, l.cause)
	return true
}

// poll calls publishers until none is ready or an attempt fails, and reports whether one has got
// through. With sweeps, it also looks behind a first publisher that is blocked.
func (l *line) poll(sweeps bool) (hasServed bool) {
	l.all.mu.Lock()
	l.hasFailed = false
	toSweep := 0
	if sweeps {
		toSweep = len(l.places)/sweepPolls + 1
	}
	l.all.mu.Unlock()

	for moves := 0; moves < maxMoves; {
		p := l.first()
		if p == nil {
			break
		}
		why, isBlocked := p.Publisher.Obstacle()
		if isBlocked && why != l.cause {
			l.move(p, why)
			moves++
			continue
		}
		if isBlocked {
			if p = l.sweep(toSweep); p == nil {
				break
			}
		}
		if !l.call(p) {
			break
		}
		hasServed = true
	}
	return hasServed
}

// first returns the publisher that has waited longest, or nil if none may be called.
func (l *line) first() *Place {
	l.all.mu.Lock()
	defer l.all.mu.Unlock()
	if len(l.places) == 0 || l.called >= maxCalled {
		return nil
	}
	return l.places[0]
}

// sweep asks up to n publishers behind the first one, and returns one that is ready, or nil.
func (l *line) sweep(n int) *Place {
	for range n {
		l.all.mu.Lock()
		if len(l.places) < 2 {
			l.all.mu.Unlock()
			return nil
		}
		l.cursor = l.cursor%(len(l.places)-1) + 1
		p := l.places[l.cursor]
		l.all.mu.Unlock()
		if _, isBlocked := p.Publisher.Obstacle(); !isBlocked {
			return p
		}
	}
	return nil
}

// move puts a publisher into the line for another reason, where it keeps its seniority.
func (l *line) move(p *Place, why limits.Cause) {
	l.all.mu.Lock()
	defer l.all.mu.Unlock()
	if p.line == l && !p.isCalled {
		p.leave()
		l.all.join(p, why)
	}
}

// call lets a publisher make an attempt. It returns false if an attempt has failed.
func (l *line) call(p *Place) bool {
	l.all.mu.Lock()
	if p.line != l || p.isCalled { // it has left meanwhile
		l.all.mu.Unlock()
		return true
	}
	heap.Remove(&l.places, p.index)
	p.isCalled = true
	l.called++
	select {
	case <-l.attempted: // of an earlier publisher
	default:
	}
	l.all.mu.Unlock()

	p.Publisher.Call()
	select {
	case <-l.attempted:
	case <-time.After(attemptTimeout):
	}
	l.all.mu.Lock()
	defer l.all.mu.Unlock()
	return !l.hasFailed
}

// byTicket implements heap.Interface.
type byTicket []*Place

func (h *byTicket) Len() int           { return len(*h) }
func (h *byTicket) Less(i, j int) bool { return (*h)[i].ticket < (*h)[j].ticket }

func (h *byTicket) Swap(i, j int) {
	list := *h
	list[i], list[j] = list[j], list[i]
	list[i].index, list[j].index = i, j
}

func (h *byTicket) Push(x any) {
	if p, ok := x.(*Place); ok {
		p.index = len(*h)
		*h = append(*h, p)
	}
}

func (h *byTicket) Pop() any {
	last := len(*h) - 1
	p := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return p
}
