package delayed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
)

const (
	// A batch is published and then deleted, so a failure repeats no more than one.
	batchLen   = 256
	batchBytes = 8 << 20
	// batchTime is the time after which the permissions to no further message of a batch are
	// checked.
	batchTime = 500 * time.Millisecond
	// retryInterval is the pause before a message is published again that the broker has refused.
	retryInterval = time.Second
	// stopTimeout is how long the end of a turn waits for its last batch.
	stopTimeout = 5 * time.Second
)

// Option gives a broker the handler for [Prefix], and the service that publishes the messages.
func (p *Publisher) Option() shoal.Option {
	return both(shoal.WithPublishHandler(Prefix, p.Handle), shoal.WithService(p.service()))
}

// both returns an option that applies two. It is generic because their argument is not exported.
func both[Config any](first, second func(Config)) func(Config) {
	return func(c Config) {
		first(c)
		second(c)
	}
}

func (p *Publisher) service() shoal.Service {
	p.state.Expect()
	return shoal.Service{Name: inventory.DelayedService, Run: p.run}
}

// Run is needed only if the broker was given [Publisher.Handle] instead of [Publisher.Option]. It
// runs the Publisher until ctx ends or the broker stops.
func (p *Publisher) Run(ctx context.Context, b *shoal.Broker) error {
	if err := b.RunService(ctx, p.service()); err != nil {
		return err
	}
	p.state.SetStopped()
	return nil
}

// run follows the waiting messages, and lets one node at a time publish them.
func (p *Publisher) run(ctx context.Context, b *shoal.Broker, _ func(error)) error {
	err := p.state.Bind(ctx, b, func() {
		p.table = b.Table(tableName)
		p.broker = b
		p.memory = inventory.Of(b).Memory()
		inventory.Of(b).OnRevoke(p.revoke)
		inventory.Of(b).SetCommon("the limits in delayed.Config (delayed)",
			fmt.Sprint(p.cfg.MaxMessages, p.cfg.MaxBytes, p.cfg.MaxDelay))
	})
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	begin := sync.OnceFunc(func() {
		inventory.Of(b).Tenancy().SetDelayed(forTenants{p})
		p.state.SetLoaded()
		publisher := shoal.Service{Name: "shoal.delayed", Once: true, Run: p.lead}
		wg.Go(func() { _ = b.RunService(ctx, publisher) }) // nothing else has its name
	})
	return p.table.Watch(ctx, func(ctx context.Context, ids []string) {
		p.follow(ctx, p.table, ids)
		begin()
	})
}

// lead publishes the messages as they become due, until the turn of this node ends.
func (p *Publisher) lead(ctx context.Context, b *shoal.Broker, _ func(error)) error {
	// position is that of the last message that was tried. Earlier ones are tried again after
	// retryInterval, so that a message that is refused holds up no others.
	position := ""
	began := time.Now()
	for ctx.Err() == nil {
		if time.Since(began) >= retryInterval {
			position = ""
			began = time.Now()
		}
		wait := retryInterval
		next := scheduleOf(p).after(position, batchLen)
		if len(next) > 0 {
			wait = min(wait, time.Until(next[0].due))
		}
		if wait <= 0 {
			last, refused := p.publishBatch(ctx, b, next)
			if errors.Is(refused, shoal.ErrClosed) {
				return refused
			}
			if refused != nil {
				p.cfg.Logger.Warn("a delayed message was refused, and is tried again", "error", refused)
				position = last
				began = time.Now()
			}
			continue
		}
		select {
		case <-p.changed:
		case <-time.After(min(wait, retryInterval-time.Since(began))):
		case <-ctx.Done():
		}
	}
	return nil
}

// dueMessage is a message, and the write that deletes it unless it has been replaced.
type dueMessage struct {
	Message
	deletion shoal.Record
	// isChecked says that denial is the result of authorize.
	isChecked bool
	denial    error
}

// publishBatch publishes and deletes the first slots, as far as they are due. It returns the
// position of the last slot, and the error of a message that stays.
func (p *Publisher) publishBatch(ctx context.Context, b *shoal.Broker, slots []*slot,
) (last string, refused error) {
	due := make([]*dueMessage, 0, len(slots))
	size := int64(0)
	for _, s := range slots {
		size += s.size
		if last != "" && (time.Until(s.due) > 0 || size > p.buffer(batchBytes)) {
			break
		}
		last = s.position
		r, err := p.table.Get(ctx, s.id())
		if err != nil {
			return last, shoal.ErrClosed
		}
		m, err := decode(r)
		if err != nil || positionOf(&m) != s.position {
			// The schedule is about to learn that the message was cancelled or replaced.
			syncx.Sleep(ctx, time.Millisecond)
			break
		}
		deletion := shoal.Record{Key: r.Key, Version: r.Version}
		due = append(due, &dueMessage{Message: m, deletion: deletion})
	}
	// What has started is finished, so that the next node does not publish it again.
	finishing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		syncx.Sleep(finishing, stopTimeout)
		cancel()
	})()
	var done []shoal.Record
	finish := func(m *dueMessage, err error) {
		if p.isDoneWith(&m.Message, err) {
			done = append(done, m.deletion)
		} else {
			refused = err
		}
	}
	authorizeAll(ctx, finishing, b, due)
	var plain, ofTenants []*dueMessage
	for _, m := range due {
		switch {
		case !m.isChecked:
		case errs.IsTemporary(m.denial):
			refused = m.denial
		case m.denial != nil:
			p.cfg.Logger.Warn("a delayed message is dropped, because its user has lost the permission to publish it",
				"topic", m.Message.Message.TopicName, "client_id", m.Message.Message.Publisher,
				"user", m.login.Name)
			done = append(done, m.deletion)
		case m.tenant() != "":
			ofTenants = append(ofTenants, m)
		default:
			plain = append(plain, m)
		}
	}
	publishAll(finishing, b, plain, finish)
	publishAll(limits.ForClient(finishing), b, ofTenants, finish)
	p.remove(finishing, done)
	return last, refused
}

// authorizeAll checks the permissions to the messages, concurrently for different publishers. It
// starts no check after batchTime, or after turn has ended.
func authorizeAll(turn, ctx context.Context, b *shoal.Broker, due []*dueMessage) {
	byPublisher := make(map[string][]*dueMessage)
	for _, m := range due {
		from := m.Message.Message.Publisher
		if m.login == nil && byPublisher[from] == nil {
			m.isChecked = true
		} else {
			byPublisher[from] = append(byPublisher[from], m)
		}
	}
	var publishers sync.WaitGroup
	began := time.Now()
	for _, list := range byPublisher {
		publishers.Go(func() {
			for i := 0; i < len(list) && turn.Err() == nil && time.Since(began) < batchTime; i++ {
				list[i].denial = authorize(ctx, b, &list[i].Message)
				list[i].isChecked = true
			}
		})
	}
	publishers.Wait()
}

// publishAll publishes messages in their order, and calls finish with the result of each.
func publishAll(ctx context.Context, b *shoal.Broker, due []*dueMessage,
	finish func(*dueMessage, error),
) {
	messages := make([]shoal.Message, len(due))
	for i, m := range due {
		messages[i] = m.due()
	}
	// The messages for other queues wait meanwhile.
	ctx = pace.WithMaxWait(ctx, retryInterval)
	for i, err := range b.PublishBatch(access.ForUsers(ctx), messages) {
		finish(due[i], err)
	}
}

// isDoneWith reports whether the result of a message says that the broker has accepted it, or that
// it never will.
func (p *Publisher) isDoneWith(m *Message, result error) bool {
	if result == nil {
		return true
	}
	isFinal := slices.Contains([]packets.ReasonCode{
		packets.TopicNameInvalid, packets.PacketTooLarge, packets.NotAuthorized,
		packets.RetainNotSupported, packets.QoSNotSupported,
	}, shoal.ReasonCodeOf(result, packets.Success))
	if isFinal {
		p.cfg.Logger.Error("a delayed message is dropped", "topic", m.Message.TopicName,
			"client_id", m.Message.Publisher, "error", result)
	}
	return isFinal
}

// remove deletes records that were published. It tries until that succeeds or ctx ends.
func (p *Publisher) remove(ctx context.Context, list []shoal.Record) {
	for len(list) > 0 {
		_, err := p.table.Put(ctx, list...)
		if err == nil || errors.Is(err, shoal.ErrClosed) ||
			!errors.Is(err, shoal.ErrConflict) && !syncx.Sleep(ctx, retryInterval) {
			return
		}
		list = slices.DeleteFunc(list, func(deletion shoal.Record) bool {
			now, err := p.table.Get(ctx, deletion.Key)
			return err != nil || now.Version != deletion.Version
		})
	}
}
