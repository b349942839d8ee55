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
	// A full queue is looked at once in each roomInterval, for up to roomTimeout.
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
		if err := p.publishGroup(ctx, first, end, size); err != nil {
			return err
		}
		first = end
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
// them. So no subscriber waits for the flush of the Batch meanwhile.
func (p *batchPublish) publishGroup(ctx context.Context, first, end, stored int) error {
	b := p.b
	if err := b.awaitPublishing(ctx); err != nil {
		return err
	}
	if err := b.awaitCluster(ctx); err != nil {
		return err
	}
	for i := first; i < end; i++ {
		m := &p.messages[i]
		if err := b.checkMessage(m); err != nil {
			p.finish(i, err)
		} else if err := b.awaitSubscriptions(ctx, "", m); err != nil {
			return err
		}
	}
	leave, err := b.enterJournal(ctx, stored)
	if err != nil {
		return err
	}
	p.routeGroup(ctx, first, end)
	leave()
	for i := first; i < end; i++ {
		if p.results[i] == nil {
			b.published(ClientInfo{}, &p.messages[i], false)
		}
	}
	return nil
}

func (p *batchPublish) routeGroup(ctx context.Context, first, end int) {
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
		if err := b.mayPublish(m, "", beforeWait); err != nil {
			p.finish(i, err)
			continue
		}
		if hasWaited {
			batch.updateClock()
		}
		batch.begin(m, "")
		if p.refused == nil {
			b.awaitQueueRoom(ctx, batch, m, byHandler)
		}
		wait, err := b.submit(batch, m, "", byHandler)
		if errs.ReasonCodeOf(err, packets.Success) == packets.QuotaExceeded {
			p.refuse(m.TopicName, err)
		}
		if wait == nil {
			p.finish(i, err)
			continue
		}
		p.open++
		wait.Then(func(code packets.ReasonCode) {
			p.answers <- batchAnswer{i, PublishResult(code)}
		})
	}
}

func (p *batchPublish) refuse(topic string, err error) {
	if p.refused == nil {
		p.refused = make(map[string]error)
	}
	p.refused[topic] = err
}

// awaitQueueRoom waits for a moment while a full queue refuses m, with which batch has
// started. A batch would otherwise outrun even a consumer that keeps up with all clients.
func (b *Broker) awaitQueueRoom(ctx context.Context, batch *Batch, m *Message, byHandler bool) {
	for left := roomTimeout; left > 0 && b.fullQueueFor(batch, byHandler) != ""; left -= roomInterval {
		batch.Flush()
		if !syncx.Sleep(ctx, roomInterval) {
			return
		}
		batch.updateClock()
		batch.begin(m, "")
	}
}
