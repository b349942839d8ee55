package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/packets"
)

// The application publishes many messages as a client with a window does. It routes a group of
// messages with one Batch, so that they share the writes to subscribers and to other nodes. It goes
// on with the next group while earlier ones wait for the store.

const (
	// A group has up to groupLen messages, and ends with the message that exceeds groupBytes.
	groupLen   = 256
	groupBytes = 256 << 10
	// programWindow is how many messages may be without a result when a group starts. The window
	// lets full queues slow the application down, as the Receive Maximum does for a client.
	programWindow = 1024
	// A hook or a handler looks at a full queue once in each roomInterval, for up to roomTimeout.
	roomInterval, roomTimeout = time.Millisecond, time.Second
)

// batchPublish is one call of PublishBatch. Only answers is used by other goroutines.
type batchPublish struct {
	b        *Broker
	messages []Message
	results  []error
	// isDone says which messages have their results. open counts the others that have started.
	isDone  []bool
	open    int
	answers chan batchAnswer // has room for all open messages
	// refused has the topics of which a message has found no space. Their later messages get the
	// same error, so that the caller can publish them again in their order.
	refused map[string]error
	// wait belongs to the first message of the next group, if that has been refused. refusal is set
	// while that message has yet to wait.
	wait    *localWait
	refusal *localRefusal
}

type batchAnswer struct {
	index int
	err   error
}

// PublishBatch publishes messages of the application in their order, and returns the result of
// each. It may change the elements of messages.
func (b *Broker) PublishBatch(ctx context.Context, messages []Message) []error {
	n := len(messages)
	p := &batchPublish{
		b: b, messages: messages, results: make([]error, n), isDone: make([]bool, n),
		answers: make(chan batchAnswer, min(n, programWindow+groupLen)),
	}
	err := p.run(ctx)
	p.wait.leave()
	for len(p.answers) > 0 {
		p.record(<-p.answers)
	}
	for i, isDone := range p.isDone {
		if !isDone {
			p.results[i] = err
		}
	}
	return p.results
}

// run returns the error of all messages that have no result of their own.
func (p *batchPublish) run(ctx context.Context) error {
	for first := 0; first < len(p.messages); {
		if err := p.awaitOpen(ctx, programWindow); err != nil {
			return err
		}
		if p.giveToHandler(ctx, first) {
			first++
			continue
		}
		end, size := p.groupFrom(first)
		var err error
		if first, err = p.publishGroup(ctx, first, end, size); err != nil {
			return err
		}
		if p.refusal != nil {
			if err := p.wait.await(ctx, &p.messages[first], p.refusal); err != nil {
				p.refuse(first, err)
				p.wait = nil
			}
			p.refusal = nil
		}
	}
	return p.awaitOpen(ctx, 0)
}

// awaitOpen returns when no more than most messages are open.
func (p *batchPublish) awaitOpen(ctx context.Context, most int) error {
	for p.open > most {
		select {
		case a := <-p.answers:
			p.record(a)
			for len(p.answers) > 0 {
				p.record(<-p.answers)
			}
		case <-ctx.Done():
			return ctx.Err()
		case <-p.b.life.Done():
			return errs.ErrClosed
		}
	}
	return ctx.Err()
}

func (p *batchPublish) record(a batchAnswer) {
	p.open--
	p.finish(a.index, a.err)
}

func (p *batchPublish) finish(i int, err error) {
	p.results[i] = err
	p.isDone[i] = true
}

// giveToHandler reports whether the topic of a message names a Handler, and calls the Handler.
func (p *batchPublish) giveToHandler(ctx context.Context, i int) bool {
	answer := &HandlerAnswer{isForProgram: true}
	handled, err := p.b.handleLocal(ctx, p.messages[i], answer)
	switch {
	case !handled:
	case err != nil || answer.pending == nil:
		p.finish(i, err)
	default:
		p.open++
		answer.pending.Then(func(packets.ReasonCode) {
			p.answers <- batchAnswer{i, answer.result()}
		})
	}
	return handled
}

// groupFrom returns the end of the group that starts with a message, and the bytes that the group
// may add to the journal. A message for a Handler is in no group.
func (p *batchPublish) groupFrom(first int) (end, stored int) {
	size := 0
	for end = first; end < min(len(p.messages), first+groupLen) && size < groupBytes; end++ {
		m := &p.messages[end]
		if call, _ := p.b.findHandler(m.TopicName); call.handle != nil {
			break
		}
		size += m.size()
		stored += m.storedSize()
	}
	return end, stored
}

// publishGroup waits for everything that may keep the messages of a group back, and then routes
// them. So no subscriber waits for the flush of the Batch meanwhile. It returns the start of the
// next group, which is before end if a message has to wait in line.
func (p *batchPublish) publishGroup(ctx context.Context, first, end, stored int) (int, error) {
	b := p.b
	if err := b.awaitPublishing(ctx); err != nil {
		return 0, err
	}
	if err := b.awaitCluster(ctx); err != nil {
		return 0, err
	}
	for i := first; i < end; i++ {
		m := &p.messages[i]
		if err := b.checkMessage(m); err != nil {
			p.finish(i, err)
		} else if err := b.awaitSubscriptions(ctx, "", m); err != nil {
			return 0, err
		}
	}
	leave, err := b.enterJournal(ctx, stored)
	if err != nil {
		return 0, err
	}
	end = p.routeGroup(ctx, first, end)
	leave()
	if p.refusal == nil {
		p.wait.leave()
		p.wait = nil
	}
	for i := first; i < end; i++ {
		if p.results[i] == nil {
			b.published(ClientInfo{}, &p.messages[i], false)
		}
	}
	return end, nil
}

// routeGroup returns end, or the index of a message that has to wait in line.
func (p *batchPublish) routeGroup(ctx context.Context, first, end int) int {
	b := p.b
	byHandler, isForClient := b.isByHandler(ctx, ""), limits.IsForClient(ctx)
	batch := b.NewBatch()
	defer batch.releaseMessage()
	hasWaited := false
	beforeWait := func() context.Context {
		batch.Flush()
		hasWaited = true
		return ctx
	}
	for i := first; i < end; i++ {
		if p.isDone[i] {
			continue
		}
		m := &p.messages[i]
		if err := p.refused[m.TopicName]; err != nil {
			p.finish(i, err)
			continue
		}
		if isForClient {
			b.dropRetainWithoutRoom(m)
		}
		r := b.mayPublish(m, "", beforeWait)
		if r == nil {
			if hasWaited {
				batch.updateClock()
			}
			batch.begin(m, "")
			r = b.checkSpace(batch, m, byHandler)
		}
		if r != nil && r.waitsFor != (limits.Cause{}) && m.QoS > 0 && p.refused == nil {
			if b.mayWaitInLine(ctx, "") {
				p.stopAt(ctx, r, i == first)
				return i
			}
			r = b.pollForSpace(ctx, batch, m, r, byHandler)
		}
		switch {
		case r == nil:
			p.route(batch, i)
		case r.waitsFor == limits.Cause{}:
			p.finish(i, b.refuseLocal(m, "", r))
		default:
			p.refuse(i, b.refuseLocal(m, "", r))
		}
	}
	return end
}

// route routes the message with an index, with which batch has started.
func (p *batchPublish) route(batch *Batch, i int) {
	wait, err := p.b.routeSubmitted(batch, &p.messages[i], "", nil)
	if wait == nil {
		p.finish(i, err)
		return
	}
	p.open++
	wait.Then(func(code packets.ReasonCode) { p.answers <- batchAnswer{i, PublishResult(code)} })
}

// stopAt lets a refused message wait in line. The first one of a group may have waited before, and
// then keeps its place and its timeout.
func (p *batchPublish) stopAt(ctx context.Context, r *localRefusal, isFirst bool) {
	if p.wait == nil || !isFirst {
		p.wait.leave()
		p.wait = p.b.newLocalWait(ctx, "")
	}
	p.refusal = r
}

// refuse gives the message with an index its error, and the later messages of its topic too.
func (p *batchPublish) refuse(i int, err error) {
	p.finish(i, err)
	if p.refused == nil {
		p.refused = make(map[string]error)
	}
	p.refused[p.messages[i].TopicName] = err
}

// pollForSpace is for a hook or a handler, which does not wait in line. It waits for a moment while
// a full queue refuses m, with which batch has started, and returns the last refusal. A batch would
// otherwise outrun even a consumer that keeps up with all clients.
func (b *Broker) pollForSpace(ctx context.Context, batch *Batch, m *Message, r *localRefusal,
	byHandler bool,
) *localRefusal {
	for left := roomTimeout; left > 0 && r != nil; left -= roomInterval {
		batch.Flush()
		if r.waitsFor.Limit != limits.CauseSystemQueue || !syncx.Sleep(ctx, roomInterval) {
			break
		}
		batch.updateClock()
		batch.begin(m, "")
		r = b.checkSpace(batch, m, byHandler)
	}
	return r
}
