package raftlog

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/transport"
	"github.com/shoalmq/shoal/cluster/internal/wal"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	state "github.com/shoalmq/shoal/internal/state/fsm"
)

const (
	batchBytes    = transport.EntryBytes
	batchCommands = 4096
	// pendingBytes limits the size of the commands that wait to be applied. A single command may be
	// larger.
	pendingBytes = 64 << 20
	// MaxCommand is the size of the largest command in bytes.
	MaxCommand      = 60 << 20
	commandOverhead = 64 // memory of a waiting command in addition to its bytes
	retryMin        = 10 * time.Millisecond
	retryMax        = 200 * time.Millisecond
	// manyCommands and maxGroupDelay are for batcher.groupDelay.
	manyCommands  = 6
	maxGroupDelay = 4 * time.Millisecond
)

// The log on disk must have space for the largest command. Otherwise this does not compile.
const _ uint = wal.MaxRecord - 2*MaxCommand

var (
	errTooLarge = fmt.Errorf("%w: %w: more than %d bytes", shoal.ErrNotReplicated,
		shoal.ErrCommandTooLarge, MaxCommand)
	errPending = fmt.Errorf("%w: more than %d bytes of commands wait already",
		shoal.ErrNotReplicated, pendingBytes)
	errEvicted = fmt.Errorf("%w: the cluster has given this node up meanwhile",
		shoal.ErrNotReplicated)
	errSkipped = fmt.Errorf("%w: %w: it came in a snapshot", shoal.ErrNotReplicated,
		shoal.ErrResultUnknown)
	errClosed = fmt.Errorf("%w: %w", shoal.ErrNotReplicated, shoal.ErrClosed)
)

// proposal is a command and the function that receives its result.
type proposal struct {
	cmd    []byte
	done   func(any, error)
	stable bool // the command must be on the disks of a majority before it is committed
}

// batch is the log entry that has been submitted and not applied yet.
type batch struct {
	head      batchHead
	proposals []proposal
	entry     []byte
	done      chan struct{}
}

// batcher combines proposals to log entries, and submits one at a time.
type batcher struct {
	level  func() int // returns the level of the cluster
	self   string
	submit func(ctx context.Context, entry []byte) error
	// retry returns a channel that is closed when another attempt is more likely to succeed, for
	// example because there is a new leader.
	retry     func() <-chan struct{}
	completer *completer
	log       *slog.Logger
	wake      chan struct{} // capacity 1

	mu          sync.Mutex
	closed      error // nil until all commands fail with it
	queue       []proposal
	bytes       int // size of queue and current
	incarnation uint64
	seq         uint64 // the last sequence number of this incarnation
	current     *batch
}

// enqueue adds a command. done is called on the completer's goroutine, or never if enqueue returns
// an error.
func (b *batcher) enqueue(p proposal) error {
	cmd := p.cmd
	cost := len(cmd) + commandOverhead
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.closed != nil:
		return b.closed
	case len(cmd) > MaxCommand:
		return errTooLarge
	case b.bytes > 0 && b.bytes+cost > pendingBytes && !state.MustNotBeRefused(cmd):
		return errPending
	}
	b.queue = append(b.queue, p)
	b.bytes += cost
	if len(b.queue) == 1 {
		b.notify()
	}
	return nil
}

func (b *batcher) notify() { syncx.Notify(b.wake) }

// run submits batches until ctx ends.
func (b *batcher) run(ctx context.Context) {
	for syncx.Await(ctx, b.wake) == nil {
		for {
			bt := b.next()
			if bt == nil {
				break
			}
			began := time.Now()
			if !b.submitUntilApplied(ctx, bt) {
				return
			}
			time.Sleep(b.groupDelay(bt, time.Since(began)))
		}
	}
}

// groupDelay returns how long commands collect after a batch that has taken some time. Each stable
// batch costs a sync on every node. While many callers propose, those of the last batch are about
// to propose again, and a short wait lets them share a sync with those who wait already. A few
// callers are never delayed, nor is a batch that is full.
func (b *batcher) groupDelay(last *batch, took time.Duration) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	isFull := len(b.queue) >= batchCommands || b.bytes >= batchBytes
	if !last.head.stable || isFull || len(last.proposals)+len(b.queue) < manyCommands {
		return 0
	}
	return min(took, maxGroupDelay)
}

// next returns the next batch, or nil if there are no proposals or this node is not up.
func (b *batcher) next() *batch {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed != nil || b.incarnation == 0 || len(b.queue) == 0 || b.current != nil {
		return nil
	}
	n, size := 0, 0
	for n < len(b.queue) && n < batchCommands && (n == 0 ||
		size+len(b.queue[n].cmd) <= batchBytes) {
		size += len(b.queue[n].cmd) + 4
		n++
	}
	bt := &batch{
		head: batchHead{
			node: b.self, incarnation: b.incarnation, first: b.seq + 1,
			count: uint64(n),
		},
		proposals: b.queue[:n:n],
		done:      make(chan struct{}),
	}
	b.queue = b.queue[n:]
	if len(b.queue) == 0 {
		b.queue = nil
	}
	b.seq += uint64(n)
	for _, p := range bt.proposals {
		bt.head.stable = bt.head.stable || p.stable
	}
	bt.head.level = byte(b.level())
	bt.entry = appendBatchHead(make([]byte, 0, size+len(b.self)+64), bt.head)
	for _, p := range bt.proposals {
		bt.entry = codec.AppendBytes(bt.entry, p.cmd)
	}
	b.current = bt
	return bt
}

// submitUntilApplied submits a batch until it was applied or skipped on this node. It returns false
// if ctx ended first.
func (b *batcher) submitUntilApplied(ctx context.Context, bt *batch) bool {
	for pause := retryMin; ; pause = min(2*pause, retryMax) {
		retry := b.retry()
		err := b.submitUntil(ctx, retry, bt.entry)
		if err == nil {
			// The batch is committed, and will be applied.
			return syncx.Await(ctx, bt.done) == nil
		}
		b.log.Debug("proposing again", "error", err)
		t := time.NewTimer(pause)
		select {
		case <-bt.done:
		case <-t.C:
		case <-retry:
			// Wait a moment, because the new leader may not know yet that it leads.
			syncx.Sleep(ctx, retryMin)
		case <-ctx.Done():
		}
		t.Stop()
		select {
		case <-bt.done:
			return true
		case <-ctx.Done():
			return false
		default:
		}
	}
}

// submitUntil is submit, but returns an error when retry is closed. A leader that was suspended
// does not answer, although there may be a new one.
func (b *batcher) submitUntil(ctx context.Context, retry <-chan struct{}, entry []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-retry:
			cancel()
		case <-ctx.Done():
		}
	}()
	return b.submit(ctx, entry)
}

// applied is called on Apply's goroutine when a batch of this node was applied or skipped.
func (b *batcher) applied(h batchHead, results []any, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.current == nil || b.current.head != h {
		return
	}
	var err error
	if !ok {
		err = errEvicted
	}
	b.finishCurrent(results, err)
}

// finishCurrent reports the results of the current batch to its callers. b.mu must be held.
func (b *batcher) finishCurrent(results []any, err error) {
	bt := b.current
	b.current = nil
	b.release(bt.proposals)
	b.completer.add(completion{bt.proposals, results, err})
	close(bt.done)
}

func (b *batcher) release(ps []proposal) {
	for _, p := range ps {
		b.bytes -= len(p.cmd) + commandOverhead
	}
}

// up is called on Apply's goroutine when this node is up. From then on, commands are submitted with
// this incarnation.
func (b *batcher) up(incarnation uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.incarnation = incarnation
	b.seq = 0
	b.notify()
}

// down is called on Apply's goroutine when this node is down. All waiting commands fail, because
// they were meant for a state that does not exist any more.
func (b *batcher) down() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.incarnation = 0
	b.failAll(errEvicted)
}

// restored is called on Apply's goroutine after a snapshot has replaced the state.
func (b *batcher) restored(own *member) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.incarnation == 0 || b.closed != nil {
		return
	}
	if own != nil && own.node.Incarnation == b.incarnation && b.current != nil &&
		own.seq >= b.current.head.first+b.current.head.count-1 {
		b.finishCurrent(nil, errSkipped)
	}
	b.incarnation = 0
	b.failAll(errEvicted)
}

// failAll fails all waiting commands. b.mu must be held.
func (b *batcher) failAll(err error) {
	if b.current != nil {
		b.finishCurrent(nil, err)
	}
	if len(b.queue) > 0 {
		b.release(b.queue)
		b.completer.add(completion{b.queue, nil, err})
		b.queue = nil
	}
}

func (b *batcher) close() { b.failFromNow(errClosed) }

// failFromNow fails the waiting commands, and all later ones.
func (b *batcher) failFromNow(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = err
	b.failAll(err)
}

// propose implements Replicator.Propose.
func (b *batcher) propose(ctx context.Context, cmd []byte) (any, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	type outcome struct {
		result any
		err    error
	}
	ch := make(chan outcome, 1)
	if err := b.enqueue(proposal{cmd: cmd, done: func(r any, err error) {
		ch <- outcome{r, err}
	}}); err != nil {
		return nil, err
	}
	select {
	case o := <-ch:
		return o.result, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// proposeAsync implements Replicator.ProposeAsync and ProposeStable.
func (b *batcher) proposeAsync(p proposal) {
	if p.done == nil {
		p.done = func(any, error) {}
	}
	if err := b.enqueue(p); err != nil {
		b.completer.add(completion{[]proposal{{done: p.done}}, nil, err})
	}
}

// completion has the results of a batch for its callers.
type completion struct {
	proposals []proposal
	results   []any
	err       error
}

// completer calls the callers back, in order, on one goroutine, so that Apply does not wait for
// them. Its size is limited by pendingBytes, like that of the queue.
type completer struct {
	wake chan struct{} // capacity 1

	mu    sync.Mutex
	queue []completion
	over  bool
}

func (c *completer) add(cn completion) {
	c.mu.Lock()
	over := c.over
	if !over {
		c.queue = append(c.queue, cn)
	}
	c.mu.Unlock()
	if over {
		go cn.run() // Close has ended run
		return
	}
	syncx.Notify(c.wake)
}

func (cn completion) run() {
	for i, p := range cn.proposals {
		var r any
		if cn.err == nil {
			r = cn.results[i]
		}
		p.done(r, cn.err)
	}
}

// run makes the calls until ctx ends, and then the remaining ones.
func (c *completer) run(ctx context.Context) {
	for {
		over := false
		select {
		case <-c.wake:
		case <-ctx.Done():
			over = true
		}
		c.mu.Lock()
		queue := c.queue
		c.queue = nil
		c.over = c.over || over && len(queue) == 0
		over = c.over
		c.mu.Unlock()
		for _, cn := range queue {
			cn.run()
		}
		if over {
			return
		}
	}
}
